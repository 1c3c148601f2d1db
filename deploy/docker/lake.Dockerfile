# `make image` builds bizra-lake and this image. A lake in a folder needs a volume at /var/lib/bizra.
FROM scratch
ARG TARGETPLATFORM=linux/amd64
COPY $TARGETPLATFORM/bizra-lake /usr/bin/bizra-lake
COPY LICENSE dist-files/THIRD_PARTY_NOTICES /usr/share/doc/bizra/
# The authorities of the machine that builds the image, for S3 and catalogs. SSL_CERT_FILE adds others.
COPY dist-files/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume takes its owner from here.
COPY --chown=65532:65532 deploy/docker/home /var/lib/bizra
ENV TMPDIR=/var/lib/bizra PATH=/usr/bin
USER 65532:65532
ENTRYPOINT ["/usr/bin/bizra-lake"]
