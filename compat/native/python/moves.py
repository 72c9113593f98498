"""Uses a stream, a queue and a cache while the caller moves their shards. No call is retried, and none may fail.

The script prints "ready" and runs until its input is closed.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import felix

seed, token, ca_file = sys.argv[1:]
stream, cache = ("default", "default", "orders"), ("default", "default", "kv")
group = (*stream, 0, "g")
client = felix.Client(seed, tenant_id="default", token=token, ca_file=ca_file)
client.cache_put(*cache, "other", b"")
subscription = client.subscribe(*stream, start="earliest")
watch = client.watch_cache(*cache, felix.CacheWatchFilter.key("k"))
moved = threading.Event()


def write(step):
    """Calls step with consecutive numbers until the moves have ended, and then with "end"."""
    n = 0
    while not moved.wait(0.002):
        step(n)
        n += 1
    step("end")
    return n


def put(n):
    client.cache_put(*cache, "k", str(n).encode())
    assert n == "end" or client.counter_add(*cache, "count", 1) == n + 1


def read(receive):
    """Expects the values of write once each and in order."""
    n = 0
    while (value := receive()) != b"end":
        assert int(value) == n, (value, n)
        n += 1
    return n


def next_change():
    while isinstance(item := watch.recv(timeout=60), felix.CacheWatchShardMoved):
        pass
    return item.value


def next_job():
    while not (jobs := client.group_poll(*group, max_records=1, wait=1)):
        pass
    client.group_ack(*group, jobs[0].offset)
    return jobs[0].payload


with ThreadPoolExecutor(5) as pool:
    records = [
        pool.submit(write, lambda n: client.publish(*stream, str(n).encode())),
        pool.submit(read, lambda: subscription.next_event(timeout=60).payload),
        pool.submit(read, next_job),
    ]
    changes = [pool.submit(write, put), pool.submit(read, next_change)]
    for future in records + changes:
        future.add_done_callback(lambda f: f.result())  # logs a failure even if another thread then hangs
    print("ready", flush=True)
    sys.stdin.read()
    moved.set()
    for futures in records, changes:
        counts = {f.result() for f in futures}
        assert len(counts) == 1, counts
