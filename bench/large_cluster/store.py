"""Writes objects straight into the API server's etcd, which saves the CPU time of the API server's admission and validation.

The API server reads JSON from etcd as well as protobuf, and serves the objects to its watchers as usual.
"""

import base64
import http.client
import itertools
import json
from collections.abc import Iterable

from testkit import Failure
from testkit.objects import Object

FOLDERS = {"Pod": "pods", "Node": "minions", "EndpointSlice": "endpointslices"}
# etcd accepts 128 operations and 1.5 MiB in one request.
BATCH = 100
# With one write at a time, a busy machine completes only half of the writes of 5,000 nodes.
CONNECTIONS = 16


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def key(item: Object) -> Object:
    metadata = item["metadata"]
    parts = ("/registry", FOLDERS[item["kind"]], metadata.get("namespace"), metadata["name"])
    return {"key": encoded("/".join(filter(None, parts)))}


def entry(item: Object) -> Object:
    return key(item) | {"value": encoded(json.dumps(item, separators=(",", ":")))}


class Store:
    """Connections to etcd, for one thread at a time. Writes take effect at the next `flush`."""

    def __init__(self) -> None:
        self.connections = [http.client.HTTPConnection("127.0.0.1", 2379, timeout=60) for _ in range(CONNECTIONS)]
        self.queued: dict[str, Object] = {}

    def transact(self, transactions: list[list[Object]]) -> None:
        """Runs each list of operations on a connection of its own, all at once."""
        used = self.connections[:len(transactions)]
        for connection, operations in zip(used, transactions, strict=True):
            connection.request("POST", "/v3/kv/txn", json.dumps({"success": operations}).encode())
        for connection in used:
            response = connection.getresponse()
            text = response.read()
            if response.status != 200:
                raise Failure(f"etcd refused a write with status {response.status}: {text[:300]!r}")

    def flush(self) -> None:
        """Sends the queued writes. Each gets its own revision, as in Kubernetes: a watch resumes after a revision, and
        would miss further writes that share it."""
        self.transact([[operation] for operation in self.queued.values()])
        self.queued.clear()

    def queue(self, item: Object, operation: Object) -> None:
        # The writes of one key must keep their order.
        name = key(item)["key"]
        if name in self.queued or len(self.queued) == CONNECTIONS:
            self.flush()
        self.queued[name] = operation

    def put(self, item: Object) -> None:
        self.queue(item, {"requestPut": entry(item)})

    def delete(self, item: Object) -> None:
        self.queue(item, {"requestDeleteRange": key(item)})

    def put_all(self, items: Iterable[Object]) -> None:
        """Writes many objects with each revision, so call it only before the reconcilers start."""
        puts = ({"requestPut": entry(item)} for item in items)
        while batch := list(itertools.islice(puts, BATCH)):
            self.transact([batch])
