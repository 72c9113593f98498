"""Creates a cache and checks the results of the client's cache, counter and watch calls."""

import http.client
import json
import sys

import felix

native, api, token, api_token, ca_file, name = sys.argv[1:]
control = http.client.HTTPConnection(api)
headers = {"Authorization": "Bearer " + api_token, "Content-Type": "application/json"}
control.request("POST", "/v1/tenants/default/namespaces/default/caches", json.dumps({"cache": name}), headers)
assert control.getresponse().status == 201

client = felix.Client(native, tenant_id="default", token=token, ca_file=ca_file)
cache = ("default", "default", name)


def expect(watch, *changes):
    for want in changes:
        got = watch.recv(timeout=30)
        assert (got.key, got.value) == want, (got, want)


assert client.cache_get(*cache, "k") is None
assert client.counter_get(*cache, "k") is None
with client.watch_cache(*cache, felix.CacheWatchFilter.key("k")) as watch:
    client.cache_put(*cache, "k", b"v")
    client.cache_put(*cache, "k2", b"")
    assert client.counter_add(*cache, "k", 5) == 5
    assert client.counter_add(*cache, "k", -5) == 0
    assert client.counter_get(*cache, "k") == 0
    assert client.cache_get(*cache, "k2") == b""
    assert client.cache_delete(*cache, "k") == b"v"
    assert client.cache_delete(*cache, "k") is None
    client.cache_put(*cache, "k", b"brief", ttl=0.01)
    expect(watch, ("k", b"v"), ("k", None), ("k", b"brief"), ("k", None))

with client.watch_cache(*cache, felix.CacheWatchFilter.prefix("k"), start=1) as watch:
    assert not watch.resnapshot
    expect(watch, ("k2", b""), ("k", None))

with client.watch_cache(*cache, felix.CacheWatchFilter.prefix(""), retained=True) as watch:
    assert watch.retained_count == 1
    client.cache_put(*cache, "large", b"x" * 1_000_000)
    expect(watch, ("k2", b""), ("large", b"x" * 1_000_000))

try:
    client.watch_cache(*cache, felix.CacheWatchFilter.key("k"), start=1000)
    sys.exit("a watch from a future offset was accepted")
except felix.CursorError:
    pass
