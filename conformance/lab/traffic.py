"""Steady requests of a pod, HTTP and gRPC, to a Service and through a Gateway, none of which may fail."""

import json
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any

from mesh import GATEWAY_API, Client

HERE = pathlib.Path(__file__).resolve().parent


class Traffic:
    """A backend with pods on all nodes (manifests/rollout.yaml) and a client on the first one, in a namespace of their own."""

    def __init__(self, lab, namespace, rate):
        """`rate`: requests a second in all."""
        self.lab, self.namespace, self.rate = lab, namespace, rate
        self.pod = lambda *words: lab.kubectl("-n", namespace, *words)

    def __enter__(self):
        lab, pod = self.lab, self.pod
        lab.kubectl("delete", "namespace", self.namespace, "--ignore-not-found", "--timeout=120s")
        lab.cluster("load", lab.images / "web.tar")
        lab.kubectl("create", "namespace", self.namespace)
        pod("apply", "-f", HERE.parent / "manifests/rollout.yaml")
        pod("rollout", "status", "deployment/web", "--timeout=120s")
        pod("wait", "--for=condition=Ready", "pod/client", "--timeout=60s")
        pod("wait", "--for=condition=Programmed", "gateway/web", "--timeout=60s")
        address = lab.api("GET", f"{GATEWAY_API}/namespaces/{self.namespace}/gateways/web")["status"]["addresses"][0]["value"]
        self.urls = ["http://web:80", "grpc://web:81", f"http://{address}:80", f"grpc://{address}:81"]
        return self

    def __exit__(self, *_):
        self.lab.kubectl("delete", "namespace", self.namespace, "--timeout=120s", check=False)

    def picks(self):
        """How many endpoints the gateway of the client's node has picked, by the way to them, and how many for pods."""
        found = {"local": 0, "tunnel": 0, "mesh": 0}
        for line in Client(self.lab.nodes["node1"], 15020).send("GET", "/metrics")[2].decode().splitlines():
            way = "mesh" if line.startswith("meshgate_mesh_requests_total{") and 'reporter="source"' in line else None
            if line.startswith("meshgate_picks_total{"):
                way = line.split('"')[1]
            if way:
                found[way] = found.get(way, 0) + int(float(line.rsplit(" ", 1)[1]))
        return found

    def during(self, work: Callable[[], object]) -> dict[str, Any]:
        """Sends requests while `work()` runs, and returns the results by URL."""
        command = [self.lab.bin / "kubectl", "-n", self.namespace, "exec", "-i", "client", "--", "/web", "load",
                   str(max(1, self.rate // len(self.urls))), *self.urls]
        begun = time.monotonic()
        load = subprocess.Popen(command, env=self.lab.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        if load.stdout.readline() != "ready\n":
            sys.exit("not every URL was answered")
        work()
        took = time.monotonic() - begun
        said: dict[str, Any] = json.loads(load.communicate(timeout=60)[0])
        # Clients wait for their answers, so a busy machine gets fewer requests than were asked for.
        sent = sum(one["answered"] + one["failed"] for one in said.values())
        print(f"      {sent / took:.0f} requests a second were sent, of {self.rate}, for {took:.0f} s")
        return said

    def holds(self, report, work, new_gateways=False):
        """Requests while `work()` does what must not fail them. `new_gateways`: it replaces them, so their counters start at 0."""
        before = dict.fromkeys(self.picks(), 0) if new_gateways else self.picks()
        said = self.during(work)
        after = self.picks()
        for url, one in said.items():
            what = (f"{url}: {one['failed']} of {one['answered'] + one['failed']} requests failed, {len(one['pods'])} pods answered, "
                    f"p50 {one['p50_ms']:.1f} ms, p99 {one['p99_ms']:.1f} ms, slowest {one['slowest_ms']:.0f} ms")
            report.holds(what, not one["failed"], "".join(f"\n        {failure}" for failure in one["failures"] or []))
        for way, whose in (("local", "to pods of the client's node"), ("tunnel", "to pods of other nodes"), ("mesh", "by the mesh")):
            if way == "mesh" and not self.lab.applies_service_routes():
                continue
            count = after[way] - before[way]
            report.holds(f"{count} requests went {whose}", count or way == "tunnel" and len(self.lab.nodes) == 1)
