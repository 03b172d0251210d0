# Build this with `make image`, which prepares the context (packaging/image): weir, glibc and CA certificates.
FROM scratch

ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.title="weir" \
      org.opencontainers.image.description="A plugin host for Pulsar and RocketMQ" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$COMMIT"

COPY root/ /
COPY --chown=65532:65532 state/ /var/lib/

USER 65532:65532
ENV PATH=/usr/bin WEIR_CONFIG=/etc/weir/weir.toml
WORKDIR /var/lib/weir
VOLUME /var/lib/weir
EXPOSE 6650 8080
ENTRYPOINT ["/usr/bin/weir"]
CMD ["serve"]
