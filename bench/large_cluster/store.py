"""Writes objects straight into the API server's etcd, which saves the CPU time of the API server's admission and validation.

The API server reads JSON from etcd as well as protobuf, and serves the objects to its watchers as usual.
"""

import base64
import http.client
import json
from collections.abc import Iterable

from testkit import Failure
from testkit.objects import Object

FOLDERS = {"Pod": "pods", "Node": "minions", "EndpointSlice": "endpointslices"}
# etcd accepts 128 operations and 1.5 MiB in one request.
BATCH = 100


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def key(item: Object) -> Object:
    metadata = item["metadata"]
    parts = ("/registry", FOLDERS[item["kind"]], metadata.get("namespace"), metadata["name"])
    return {"key": encoded("/".join(filter(None, parts)))}


def entry(item: Object) -> Object:
    return key(item) | {"value": encoded(json.dumps(item, separators=(",", ":")))}


class Store:
    """One connection to etcd, for one thread at a time. Writes take effect at the next `flush`."""

    def __init__(self) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", 2379, timeout=60)
        self.queued: dict[str, Object] = {}

    def call(self, method: str, body: Object) -> None:
        self.connection.request("POST", f"/v3/kv/{method}", json.dumps(body).encode())
        response = self.connection.getresponse()
        text = response.read()
        if response.status != 200:
            raise Failure(f"etcd refused a {method} with status {response.status}: {text[:300]!r}")

    def flush(self) -> None:
        """Sends the queued writes as one transaction, which costs far less than a request for each."""
        if self.queued:
            self.call("txn", {"success": [*self.queued.values()]})
            self.queued.clear()

    def queue(self, item: Object, operation: Object) -> None:
        # A transaction may change a key only once.
        name = key(item)["key"]
        if name in self.queued or len(self.queued) == BATCH:
            self.flush()
        self.queued[name] = operation

    def put(self, item: Object) -> None:
        self.queue(item, {"requestPut": entry(item)})

    def delete(self, item: Object) -> None:
        self.queue(item, {"requestDeleteRange": key(item)})

    def put_all(self, items: Iterable[Object]) -> None:
        for item in items:
            self.put(item)
        self.flush()
