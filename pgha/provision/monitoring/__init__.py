"""What a node's monitor is told, and what Prometheus and Grafana get to read it."""
