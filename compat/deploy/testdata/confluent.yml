# In the style of confluentinc/cp-kafka: a shell command that ends in the launcher, and a health check with nc.
services:
  broker:
    image: felix-dev:8.0.0
    ports: ["127.0.0.1:9092:9092"]
    env_file: confluent.env
    command: bash -c 'sed -i /KAFKA_ZOOKEEPER_CONNECT/d /etc/confluent/docker/configure && sed -i s/cub/true/ /etc/confluent/docker/ensure && /etc/confluent/docker/ensure && /etc/confluent/docker/run'
    healthcheck:
      test: nc -z localhost 9092 &>/dev/null
