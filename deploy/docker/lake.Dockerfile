# `make image` builds bizra-lake and this image. To store the lake in a directory, mount a volume at /var/lib/bizra.
FROM scratch
ARG TARGETPLATFORM=linux/amd64
COPY $TARGETPLATFORM/bizra-lake /usr/bin/bizra-lake
COPY LICENSE dist-files/THIRD_PARTY_NOTICES /usr/share/doc/bizra/
# CA certificates from the build machine, used for S3 and catalogs. Add more with SSL_CERT_FILE.
COPY dist-files/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# New volumes inherit this directory's owner.
COPY --chown=65532:65532 deploy/docker/home /var/lib/bizra
ENV TMPDIR=/var/lib/bizra PATH=/usr/bin
USER 65532:65532
ENTRYPOINT ["/usr/bin/bizra-lake"]
