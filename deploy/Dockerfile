# Build from the repository root: docker build -f deploy/Dockerfile -t felix .
FROM --platform=$BUILDPLATFORM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETARCH
ARG COMMIT
RUN GOARCH=$TARGETARCH make release COMMIT=$COMMIT && mkdir /empty

FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /src/bin/felix /src/bin/felixctl /usr/local/bin/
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
