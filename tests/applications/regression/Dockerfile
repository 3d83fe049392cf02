# The node's image with PostgreSQL's regression suite in /suite, from Debian's source package.
ARG BASE
ARG NODE_IMAGE

# On the base, so that a new node image with the same PostgreSQL costs no download.
FROM ${BASE} AS source
RUN set -eu; \
    sed -n 's/^deb /deb-src /p' /etc/apt/sources.list > /etc/apt/sources.list.d/source.list; \
    apt-get update; \
    apt-get install -y --no-install-recommends dpkg-dev gcc libc6-dev
# The node's own PostgreSQL: the expected output changes with minor versions.
ARG MAJOR
ARG VERSION
ARG SOURCE_VERSION
WORKDIR /build
# The headers are only unpacked: to install their package would bring a whole LLVM.
RUN set -eu; \
    apt-get update; \
    apt-get source "postgresql-${MAJOR}=${SOURCE_VERSION}"; \
    apt-get download "postgresql-server-dev-${MAJOR}=${VERSION}"; \
    dpkg-deb --extract postgresql-server-dev-*.deb headers; \
    mv postgresql-*/src/test/regress /suite; \
    gcc -shared -fPIC -O1 -fwrapv -fno-strict-aliasing -D_GNU_SOURCE \
        -I "headers/usr/include/postgresql/${MAJOR}/server" -o /suite/regress.so /suite/regress.c; \
    rm -rf /build/*

FROM ${NODE_IMAGE}
ARG MAJOR
COPY --from=source /suite/ /suite/
# Up to PostgreSQL 17 the suite looks for two modules of contrib beside its own.
RUN set -eu; \
    cd "/usr/lib/postgresql/${MAJOR}/lib"; \
    cp autoinc.so refint.so /suite/; \
    ln -s "$PWD/pgxs/src/test/regress/pg_regress" /usr/local/bin/
ENTRYPOINT ["/usr/bin/tini", "--"]
