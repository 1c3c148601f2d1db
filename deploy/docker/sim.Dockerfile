# `make image` builds the simulator and this image. The simulator requires a writable /tmp; see deploy/sim-tree.yaml.
FROM scratch
ARG TARGETPLATFORM=linux/amd64
COPY $TARGETPLATFORM/bizra-sim /usr/bin/bizra-sim
COPY LICENSE dist-files/THIRD_PARTY_NOTICES /usr/share/doc/bizra/
USER 65532:65532
ENTRYPOINT ["/usr/bin/bizra-sim"]
