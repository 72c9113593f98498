# In the style of apache/kafka: a script formats the storage and starts the server. The health check uses curl.
services:
  broker:
    image: felix-dev:8.0.0
    ports: ["127.0.0.1:9092:9092"]
    env_file: apache.env
    command:
      - sh
      - -c
      - |
        set -e
        /opt/kafka/bin/kafka-storage.sh format -t $$(/opt/kafka/bin/kafka-storage.sh random-uuid) -c /opt/kafka/config/server.properties
        /opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties --override num.partitions=2
    healthcheck:
      test: [CMD, curl, --fail, --max-time, "3", "http://localhost:8081/subjects"]
