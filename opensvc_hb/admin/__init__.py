"""What the commands that change a cluster do. It never prints, reads a terminal, or sees argparse."""
