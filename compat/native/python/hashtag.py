"""Uses {tag} keys in the cache "tagged", whose routing the client does not know."""

import sys

import felix

seed, token, ca_file = sys.argv[1:]
client = felix.Client(seed, tenant_id="default", token=token, ca_file=ca_file)
cache = ("default", "default", "tagged")

for key in [f"{kind}:{{user{n}}}" for n in range(6) for kind in ("cart", "session")]:
    client.cache_put(*cache, key, b"old")
    assert client.cache_get(*cache, key) == b"old", key
    with client.watch_cache(*cache, felix.CacheWatchFilter.key(key), retained=True) as watch:
        client.cache_put(*cache, key, b"new")
        assert client.cache_delete(*cache, key) == b"new", key
        for want in b"old", b"new", None:
            got = watch.recv(timeout=30)
            assert (got.key, got.value) == (key, want), (got, key, want)
