# A test double for hosted backup storage: an SFTP server.
ARG NODE_IMAGE
FROM ${NODE_IMAGE}
RUN useradd --create-home --shell /bin/sh --password '*' store && mkdir -p /run/sshd
COPY serve.sh age.py delay.py /
ENTRYPOINT ["/usr/bin/tini", "--", "/bin/sh", "/serve.sh"]
