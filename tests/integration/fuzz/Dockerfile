# libFuzzer programs for the C files that pgha adds to Pgpool-II. The test copies them to pgpool/.
ARG BASE
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-rt-dev libssl-dev
COPY . /fuzz/
WORKDIR /fuzz
# harness.h stands in for Pgpool-II's headers.
RUN set -eu; mkdir parser protocol utils; \
    touch parser/parser.h protocol/pool_proto_modules.h protocol/pool_connection_pool.h utils/pool_ssl.h; \
    for name in startup login relay; do \
        clang -g -O1 -I. -fsanitize=fuzzer,address,undefined -fno-sanitize-recover=all \
            -o $name fuzz_$name.c -lssl -lcrypto; \
    done
