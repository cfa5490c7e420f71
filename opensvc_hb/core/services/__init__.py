"""How one service is started, monitored, stopped and moved."""
