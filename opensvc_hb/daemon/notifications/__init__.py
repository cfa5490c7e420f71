"""Notifications about events on this node: to a site's command, to journald, and to Prometheus."""
