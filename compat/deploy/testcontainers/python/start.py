"""See ../doc.go."""

import sys

from testcontainers.community.kafka import KafkaContainer

image = sys.argv[1]
for name, kafka in {"default": KafkaContainer(image), "kraft": KafkaContainer(image).with_kraft()}.items():
    with kafka:
        print("started", name, kafka.get_wrapped_container().id, kafka.get_bootstrap_server(), flush=True)
        input()
