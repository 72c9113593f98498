"""Test agent for the Python Kafka clients. Usage: agent.py confluent|kafkapython|aiokafka.

The Go package compat/clients/agent documents the protocol. Each <name>_library module defines a Library class with one
method per operation.
"""

import base64
import importlib
import json
import os
import sys
import threading
import time


class Unsupported(Exception):
    """The library does not support the operation."""


def decode(text):
    return None if text is None else base64.b64decode(text)


def encode(data):
    return None if data is None else base64.b64encode(bytes(data)).decode()


def headers(record):
    return [(h["key"], decode(h.get("value"))) for h in record.get("headers") or []]


def record(partition, offset, timestamp, key, value, pairs):
    out = {"partition": partition, "offset": offset, "timestamp": timestamp, "key": encode(key), "value": encode(value)}
    if pairs:
        out["headers"] = [{"key": k, "value": encode(v)} for k, v in pairs]
    return out


def timeout(req):
    return (req.get("timeout_ms") or 60_000) / 1000


class AssignmentTracker:
    """Tracks a group member's partitions and emits timestamped assignment changes and records."""

    def __init__(self, emit):
        self.emit = emit
        self.owned = set()
        self.ended = False

    def assigned(self, partitions):
        if self.ended:
            return
        self.owned |= set(partitions)
        self.emit({"at": time.time_ns() // 1000, "owned": {"assigned": sorted(partitions)}})

    def revoked(self, partitions):
        if self.ended:
            return
        self.owned -= set(partitions)
        self.emit({"at": time.time_ns() // 1000, "owned": {"revoked": sorted(partitions)}})

    def end(self):
        """Reports all partitions as revoked and ignores later rebalance callbacks. Call it before leaving."""
        if self.owned:
            self.revoked(list(self.owned))
        self.ended = True

    def record(self, r):
        self.emit({"at": time.time_ns() // 1000, "record": r})


ADMIN = {"delete", "alter", "configs", "groups", "describe", "delete-group", "reset", "committed"}


class Server:
    def __init__(self, library, out):
        self.library, self.out = library, out
        self.lock = threading.Lock()
        self.thread, self.stop = None, None

    def write(self, message):
        with self.lock:
            self.out.write(json.dumps(message) + "\n")
            self.out.flush()

    def handle(self, req, stop=None):
        res = {}
        try:
            op = req["op"]
            if op == "version":
                res["version"] = self.library.version()
            elif op in ("tail", "member"):
                getattr(self.library, op)(req, stop, self.write)
            elif op in ADMIN:
                req.setdefault("group", {"id": ""})
                res = self.library.admin(req) or {}
            elif op in ("metadata", "create", "produce", "consume", "offsets", "watermarks", "transact"):
                res = getattr(self.library, op)(req) or {}
            else:
                raise Unsupported("unknown operation " + op)
        except Unsupported as e:
            res = {"error": str(e) or "operation not supported by the library", "unsupported": True}
        except Exception as e:  # report every exception to the driver
            res = {"error": f"{type(e).__name__}: {e}", "code": self.library.code(e)}
        res["done"] = True
        self.write(res)

    def serve(self, lines):
        for line in lines:
            req = json.loads(line)
            if req["op"] in ("tail", "member"):
                self.stop = threading.Event()
                self.thread = threading.Thread(target=self.handle, args=(req, self.stop))
                self.thread.start()
            elif req["op"] == "stop":
                self.end()
            else:
                self.handle(req)
        self.end()

    def end(self):
        if self.thread:
            self.stop.set()
            self.thread.join()
            self.thread = None


def main():
    out = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # keep library output out of the response stream
    library = importlib.import_module(sys.argv[1] + "_library").Library()
    Server(library, out).serve(sys.stdin)


if __name__ == "__main__":
    # Make "import agent" in the library modules return this instance.
    sys.modules["agent"] = sys.modules["__main__"]
    main()
