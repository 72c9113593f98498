# In the style of apache/kafka: no command, and a health check with a tool's path.
services:
  broker:
    image: felix-dev:8.0.0
    ports: ["127.0.0.1:9092:9092"]
    env_file: apache.env
    healthcheck:
      test: [CMD-SHELL, "./opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092 >/dev/null"]
      timeout: 15s
