# `make image` builds the binary and this image. The build does not pull anything from a registry.
FROM scratch
ARG TARGETPLATFORM=linux/amd64
COPY $TARGETPLATFORM/bizra /usr/bin/bizra
COPY LICENSE dist-files/THIRD_PARTY_NOTICES /usr/share/doc/bizra/
# CA certificates from the build machine, used for parent federations, login providers, witnesses and receivers. Add more with SSL_CERT_FILE.
COPY dist-files/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# The only directory that a node writes to, so the root file system can be read-only. New volumes inherit its owner.
COPY --chown=65532:65532 deploy/docker/home /var/lib/bizra
VOLUME /var/lib/bizra
ENV BIZRA_NODE_DATA_DIR=/var/lib/bizra HOME=/var/lib/bizra TMPDIR=/var/lib/bizra PATH=/usr/bin
USER 65532:65532
EXPOSE 4420/tcp 4420/udp 8420/tcp
# The health check uses the node's private socket, so it does not require a token or a certificate.
HEALTHCHECK --interval=30s --timeout=20s --start-period=5m CMD ["/usr/bin/bizra", "status", "--node", "unix:///var/lib/bizra/api.sock"]
ENTRYPOINT ["/usr/bin/bizra"]
CMD ["node"]
