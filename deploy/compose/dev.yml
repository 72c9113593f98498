# One development node, without TLS or authentication for Kafka clients. See ../../docs/guides/docker.md.
name: felix-dev

services:
  felix:
    image: ${IMAGE:-felix}
    environment:
      # Other containers connect to felix:19092, and programs on the host to 127.0.0.1:9092.
      KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://felix:19092,HOST://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
    ports:
      - 127.0.0.1:9092:9092 # Kafka
      - 127.0.0.1:8081:8081 # the schema registry
      - 127.0.0.1:8082:8082 # the HTTP API
      - 127.0.0.1:8443:8443 # the console and the control API
      - 127.0.0.1:5000:5000 # the native protocol over TCP
      - 127.0.0.1:5000:5000/udp # the native protocol over QUIC
    volumes: ["data:/var/lib/felix"]

volumes:
  data:
