# Build from the repository root: docker build -f deploy/Dockerfile -t felix .
FROM --platform=$BUILDPLATFORM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETARCH
ARG COMMIT
RUN GOARCH=$TARGETARCH make image-files COMMIT=$COMMIT && mkdir /empty

# For the Kafka modules of Testcontainers; see docs/guides/testing-and-embedding.md.
FROM docker.io/library/debian:12-slim AS testcontainers
COPY --from=build /src/bin/felix /src/bin/felixctl /usr/local/bin/
COPY --from=build /src/bin/LICENSE /src/bin/THIRD_PARTY_NOTICES /usr/share/licenses/felix/
COPY --from=build --chown=65532:65532 /empty /var/lib/felix
# The modules' start scripts write to this directory, and use the paths that follow.
COPY --from=build --chown=65532:65532 /empty /etc/confluent/docker
COPY --chmod=755 deploy/testcontainers/launch /etc/kafka/docker/run
COPY --chmod=755 deploy/testcontainers/launch /etc/confluent/docker/run
COPY --chmod=755 deploy/testcontainers/launch /etc/confluent/docker/launch
COPY --chmod=755 --chown=65532:65532 deploy/testcontainers/noop /etc/confluent/docker/configure
COPY --chmod=755 deploy/testcontainers/noop /etc/confluent/docker/bash-config
COPY --chmod=755 deploy/testcontainers/noop /usr/local/bin/zookeeper-server-start
COPY --chmod=755 deploy/testcontainers/sh /usr/local/bin/sh
USER 65532:65532
WORKDIR /tmp
ENV FELIX_IMAGE_CONFIG_DIR=/etc/felix FELIX_DATA_DIR=/var/lib/felix FELIX_METRICS_LISTEN=0.0.0.0:8080 HOME=/var/lib/felix
CMD ["sh", "-c", "/etc/kafka/docker/run"]

# The production image is last, so that it is the default target.
FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /src/bin/felix /src/bin/felixctl /usr/local/bin/
COPY --from=build /src/bin/LICENSE /src/bin/THIRD_PARTY_NOTICES /usr/share/licenses/felix/
# A new volume inherits the owner of its mount point.
COPY --from=build --chown=65532:65532 /empty /var/lib/felix
COPY --from=build --chown=65532:65532 /empty /etc/felix
USER 65532:65532
# While /etc/felix is empty, the image runs an open development node. felixctl finds that node through HOME.
ENV FELIX_IMAGE_CONFIG_DIR=/etc/felix FELIX_DATA_DIR=/var/lib/felix FELIX_METRICS_LISTEN=0.0.0.0:8080 HOME=/var/lib/felix
VOLUME /var/lib/felix
HEALTHCHECK --interval=2s --start-period=60s CMD ["felix", "probe", "http://127.0.0.1:8080/ready"]
EXPOSE 9092 5000/udp 5000/tcp 8443 5001 8080 8081 8082
ENTRYPOINT ["felix"]
CMD ["serve"]
