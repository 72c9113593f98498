# In the style of bitnami/kafka: the launcher in the background, then a tool and wait. The health check lists the topics.
services:
  kafka:
    image: felix-dev:8.0.0
    ports: ["127.0.0.1:9094:9094"]
    env_file: bitnami.env
    command:
      - /bin/bash
      - -c
      - |
        /opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh &
        /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --create --if-not-exists --topic orders --partitions 2
        wait
    healthcheck:
      test: [CMD, kafka-topics.sh, --bootstrap-server, "localhost:9092", --list]
      timeout: 15s
