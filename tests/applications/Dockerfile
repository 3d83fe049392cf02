# An image with every driver from docs/reference/drivers.md that Debian ships, web frameworks, and
# tools that read a `.env` or run a proxy. Each driver has a writer, a program whose COMMIT fails,
# and a program that connects with DATABASE_URL.
ARG BASE
FROM ${BASE} AS compiled
# Debian 13 has only pgx 4. Go programs are statically linked, so they can be built with the
# packages of Debian testing.
RUN set -eu; \
    sed -n 's/^deb \([^ ]*\) trixie main$/deb \1 forky main/p' /etc/apt/sources.list \
        > /etc/apt/sources.list.d/forky.list; \
    apt-get -o Acquire::Check-Valid-Until=false update; \
    apt-get install -y --no-install-recommends -t forky golang-go golang-github-jackc-pgx-v5-dev; \
    apt-get install -y --no-install-recommends golang-github-lib-pq-dev/trixie
COPY writers/with_pgx.go failed_commit/in_go.go by_url/by_url.go /build/
ENV GO111MODULE=off GOPATH=/usr/share/gocode CGO_ENABLED=0
RUN cd /build && go build with_pgx.go && go build in_go.go && go build by_url.go

FROM ${BASE}
# Java's packages link their man pages into a directory that a minimal base image does not have.
RUN set -eu; \
    mkdir -p /usr/share/man/man1; \
    apt-get update; \
    apt-get install -y --no-install-recommends \
        python3-psycopg python3-psycopg-pool python3-psycopg2 python3-asyncpg \
        python3-sqlalchemy python3-django node-pg ruby-activerecord ruby-pg \
        libpostgresql-jdbc-java libhikaricp-java libslf4j-java default-jdk-headless \
        python3-dj-database-url python3-fastapi python3-greenlet \
        haproxy docker-compose postgresql-client procps socat libatomic1; \
    apt-get download miniflux && dpkg --extract miniflux_*.deb / && rm miniflux_*.deb; \
    rm -rf /var/lib/apt/lists/*
COPY node /usr/local/bin/
RUN node --version
ENV NODE_PATH=/usr/share/nodejs CLASSPATH=/writers:/usr/share/java/postgresql.jar:/usr/share/java/HikariCP.jar:/usr/share/java/slf4j-api.jar:/usr/share/java/slf4j-nop.jar
COPY --from=compiled /build/with_pgx /writers/
COPY writers/ /writers/
RUN javac -d /writers /writers/WithJdbc.java
COPY --from=compiled /build/in_go /failed_commit/
COPY failed_commit/ /failed_commit/
RUN javac -d /writers /failed_commit/InJava.java
COPY --from=compiled /build/by_url /by_url/
COPY by_url/ /by_url/
RUN javac -d /writers /by_url/ByUrl.java
COPY timeouts/ /timeouts/
RUN javac -d /writers /timeouts/TimesOut.java
COPY frameworks/ /frameworks/
# A default Django project that connects with DATABASE_URL, and has one view that writes.
RUN set -eu; \
    mkdir /shop; \
    django-admin startproject shop /shop; \
    printf '%s\n' 'import dj_database_url' 'ALLOWED_HOSTS = ["*"]' \
        'DATABASES = {"default": dj_database_url.config(conn_max_age=600)}' \
        'DATABASES["default"]["CONN_HEALTH_CHECKS"] = True' \
        >> /shop/shop/settings.py
COPY django_shop/urls.py /shop/shop/
CMD ["sleep", "infinity"]
