"""What watches a cluster in tests: Prometheus, ntfy, HAProxy and Chromium, as Debian has them."""
