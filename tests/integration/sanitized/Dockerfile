# The node's image with both compiled programs under AddressSanitizer and UBSan.
ARG NODE_IMAGE
FROM ${NODE_IMAGE}
ARG SANITIZE="-g -fsanitize=address,undefined -include /sanitized/options.h"
COPY options.h /sanitized/
COPY pgbouncer/ /sanitized/pgbouncer/
RUN sh /sanitized/pgbouncer/build.sh && cp -r /pgbouncer /usr/lib/
COPY pgpool/ palloc.patch /sanitized/pgpool/
RUN sh /sanitized/pgpool/build.sh && cp -r /pgpool /usr/lib/
