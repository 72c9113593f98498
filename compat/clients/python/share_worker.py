"""A queue worker, as described in compat/queues/doc.go."""

import os
import sys
import time
import zlib

from confluent_kafka import AcknowledgeType, ShareConsumer


def report(event, m):
    name = "confluent-kafka" + os.getenv("QUEUE_WORKER_ID", "")
    line = f"{event} {name} {m.partition()} {m.offset()} {m.delivery_count()} {zlib.crc32(m.value())}\n"
    os.write(1, line.encode())


def main(servers, topic, group, outcome):
    consumer = ShareConsumer({
        "bootstrap.servers": servers, "group.id": group, "share.acknowledgement.mode": "explicit",
        "max.poll.records": int(os.getenv("QUEUE_WORKER_MAX_JOBS", "50")),
        "fetch.max.bytes": 65536, "message.max.bytes": 65536,
    })
    consumer.subscribe([topic])
    while True:
        messages = consumer.poll(1)
        for m in messages:
            if m.error():
                sys.exit(str(m.error()))
            report("delivered", m)
            if m.value() == b"poison":
                os._exit(1)
            consumer.acknowledge(m, AcknowledgeType[outcome.upper()])
        time.sleep(0.02)  # the work
        for m in messages:
            report("handled", m)
        confirmed = {p.partition for p, error in consumer.commit_sync().items() if error is None}
        for m in messages:
            if m.partition() in confirmed:
                report("confirmed", m)


if __name__ == "__main__":
    main(*sys.argv[1:])
