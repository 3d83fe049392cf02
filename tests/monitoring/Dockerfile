# What watches a cluster in tests/lab/test_monitoring.py, as Debian has it.
ARG BASE
FROM ${BASE}
RUN set -eu; \
    apt-get update; \
    apt-get install -y --no-install-recommends \
        prometheus promtool ntfy haproxy chromium fonts-dejavu-core; \
    rm -rf /var/lib/apt/lists/*
