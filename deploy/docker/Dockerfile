# `make image` builds the program and this image. The build needs nothing from a registry.
FROM scratch
ARG TARGETPLATFORM=linux/amd64
COPY $TARGETPLATFORM/bizra /usr/bin/bizra
COPY LICENSE dist-files/THIRD_PARTY_NOTICES /usr/share/doc/bizra/
# The authorities of the machine that builds the image, for parents, logins, witnesses and receivers. SSL_CERT_FILE adds others.
COPY dist-files/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# The only folder that a node writes to. The root file system can be read-only. A new volume takes its owner from here.
COPY --chown=65532:65532 deploy/docker/home /var/lib/bizra
VOLUME /var/lib/bizra
ENV BIZRA_NODE_DATA_DIR=/var/lib/bizra HOME=/var/lib/bizra TMPDIR=/var/lib/bizra PATH=/usr/bin
USER 65532:65532
EXPOSE 4420/tcp 4420/udp 8420/tcp
# The check uses the node's private socket, so it needs neither a token nor a certificate.
HEALTHCHECK --interval=30s --timeout=20s --start-period=5m CMD ["/usr/bin/bizra", "status", "--node", "unix:///var/lib/bizra/api.sock"]
ENTRYPOINT ["/usr/bin/bizra"]
CMD ["node"]
