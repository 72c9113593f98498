"""Uses a cluster through one seed address, and checks the results after the caller has killed that node.

The script prints "ready" and continues when its input is closed.
"""

import sys
import time

import felix

seed, token, ca_file = sys.argv[1:]
stream, cache = ("default", "default", "orders"), ("default", "default", "kv")
group = (*stream, 0, "g")
keys = ["k0", "k1", "customer-0"]  # one in each shard


def retry(call, *args, **options):
    """Repeats a call, because the client raises most errors of a failover."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return call(*args, **options)
        except felix.FelixError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def publish_and_consume(payload, first):
    """Publishes a record, and reads up to it as a subscriber and as a queue worker. Returns the next offset."""
    offset, seen = retry(client.publish, *stream, payload), -1
    while seen < offset:  # a retried publish may have been stored twice
        event = subscription.next_event(timeout=60)
        assert event.offset >= max(first, seen + 1), (event, first)
        seen = event.offset
    assert (event.offset, event.payload) == (offset, payload), event
    while True:
        for job in retry(client.group_poll, *group, max_records=1, wait=1):
            assert job.offset >= first, job
            retry(client.group_ack, *group, job.offset)
            if job.offset == offset:
                return offset + 1


client = retry(felix.Client, seed, tenant_id="default", token=token, ca_file=ca_file)
subscription = retry(client.subscribe, *stream, start="earliest")
position = publish_and_consume(b"before", 0)
sums = {}
for key in keys:
    retry(client.cache_put, *cache, key, key.encode())
    sums[key] = retry(client.counter_add, *cache, key, 5)

print("ready", flush=True)
sys.stdin.read()

publish_and_consume(b"after", position)
for key in keys:
    assert retry(client.cache_get, *cache, key) == key.encode()
    assert retry(client.counter_get, *cache, key) == sums[key]
    with retry(client.watch_cache, *cache, felix.CacheWatchFilter.key(key), start=0) as watch:
        assert not watch.resnapshot
        assert watch.recv(timeout=60).value == key.encode()
