# Three nodes with TLS and authentication. See ../README.md.
name: felix-cluster

x-container: &container
  image: ${IMAGE:-felix}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# These containers run no node, so they need neither the image's health check nor its data volume.
x-tool: &tool
  <<: *container
  healthcheck: {disable: true}
  tmpfs: [/var/lib/felix]

x-node: &node
  <<: *container
  # Naming the file makes a missing mount an error. Without it, the image would run an open development node.
  command: [serve, --config=/etc/felix/felix.yml]
  depends_on:
    init: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 90s
  mem_limit: 1g
  healthcheck:
    test: [CMD, felix, probe, "http://127.0.0.1:8080/ready"]
    interval: 10s
    start_period: 60s

# A node mounts only its own directory of this volume. With nocopy, that directory need not exist before init has run.
x-config: &config {type: volume, source: config, target: /etc/felix, read_only: true}

services:
  # Writes the configuration and secrets once. Later runs renew the certificates.
  init:
    <<: *tool
    command:
      - init
      - --dir=/etc/felix
      - --san=localhost,127.0.0.1,felix-1,felix-2,felix-3
      - felix-1@${SUBNET:-172.28.3}.11
      - felix-2@${SUBNET:-172.28.3}.12
      - felix-3@${SUBNET:-172.28.3}.13
    volumes: ["config:/etc/felix"]

  felix-1:
    <<: *node
    environment:
      FELIX_HTTP_LISTEN: 0.0.0.0:8082
      FELIX_KAFKA_LISTENERS: HOST://:19092
      FELIX_KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092
    ports: ["127.0.0.1:9092:19092", "127.0.0.1:8443:8443", "127.0.0.1:8080:8080", "127.0.0.1:8282:8082"]
    volumes:
      - {<<: *config, volume: {subpath: felix-1, nocopy: true}}
      - data-1:/var/lib/felix
    networks:
      default:
        ipv4_address: ${SUBNET:-172.28.3}.11

  felix-2:
    <<: *node
    environment:
      FELIX_HTTP_LISTEN: 0.0.0.0:8082
      FELIX_KAFKA_LISTENERS: HOST://:19092
      FELIX_KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9093
    ports: ["127.0.0.1:9093:19092", "127.0.0.1:8444:8443", "127.0.0.1:8081:8080", "127.0.0.1:8283:8082"]
    volumes:
      - {<<: *config, volume: {subpath: felix-2, nocopy: true}}
      - data-2:/var/lib/felix
    networks:
      default:
        ipv4_address: ${SUBNET:-172.28.3}.12

  felix-3:
    <<: *node
    environment:
      FELIX_HTTP_LISTEN: 0.0.0.0:8082
      FELIX_KAFKA_LISTENERS: HOST://:19092
      FELIX_KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9094
    ports: ["127.0.0.1:9094:19092", "127.0.0.1:8445:8443", "127.0.0.1:8082:8080", "127.0.0.1:8284:8082"]
    volumes:
      - {<<: *config, volume: {subpath: felix-3, nocopy: true}}
      - data-3:/var/lib/felix
    networks:
      default:
        ipv4_address: ${SUBNET:-172.28.3}.13

  felixctl:
    <<: *tool
    profiles: [tools]
    entrypoint: [felixctl, --config=/etc/felix/felixctl.toml]
    volumes: ["config:/etc/felix:ro"]

# The addresses are fixed, because native clients follow redirects only to IP addresses.
networks:
  default:
    ipam:
      config:
        - subnet: ${SUBNET:-172.28.3}.0/24
          ip_range: ${SUBNET:-172.28.3}.128/25

volumes:
  config:
  data-1:
  data-2:
  data-3:
