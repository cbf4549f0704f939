"""Serves each platform before and after its conversion, and judges the hosts."""

import contextlib
import http.client
import sys
import tempfile
import threading
from collections import Counter
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from diff_mutations import credentials, pods
from diff_mutations.client import ADDRESS, Client
from diff_mutations.configuration import Request
from diff_mutations.trial import is_ready

from live_platforms import probes, supplies
from live_platforms.comparison import Exchange, disagreements
from live_platforms.inputs import Platform, key
from testkit import Failure, namespaces, objects
from testkit.objects import Object
from testkit.peers import MeshFolder
from testkit.polling import wait_until
from testkit.process import output


class Lab:
    """A network namespace with pods. The two peers take turns at one address, so that no header differs because of it."""

    def __init__(self, program: Path, keys: Path, platforms: list[Platform]) -> None:
        # The platforms name real hosts, which a peer must not reach.
        namespaces.enter_private_network()
        self.program = program
        self.keys = keys
        self.client = Client(keys, credentials.generate(keys), [])
        for port in {port for platform in platforms for service in supplies.pods(platform).values() for port in supplies.pod_ports(service)}:
            threading.Thread(target=pods.Server(port, keys, self.client.calls).serve_forever, daemon=True).start()

    def exchange(self, request: Request, services: dict[str, Object]) -> Exchange:
        seen = Exchange()
        self.client.calls.clear()
        with contextlib.suppress(OSError, http.client.HTTPException):
            self.client.send(request, seen)
        for call in self.client.calls:
            service = services[call.pod]
            seen.add_call(replace(call, pod=key(service), port=supplies.pod_ports(service)[call.port]["port"]))
        return seen

    def serve(self, platform: Platform, added: list[Object], requests: dict[str, list[Request]]) -> dict[str, list[Exchange]]:
        """Starts a peer with the platform's files and further objects, and sends it each host's requests."""
        services = supplies.pods(platform)
        with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
            mesh = MeshFolder(Path(folder), self.program)
            (mesh.folders["source"] / "platform").symlink_to(platform.folder.resolve())
            mesh.put("added.json", added)
            with mesh.peer(1, threads=1, listen={"address": ADDRESS}) as peer:
                wait_until("become ready", is_ready, [peer], interval=0.1)
                seen = {host: [self.exchange(request, services) for request in own] for host, own in requests.items()}
                peer.check_running()
                return seen

    def check(self, platform: Platform, verbose: bool) -> Counter[str]:
        """Counts the hosts by their outcome."""
        hosts = [host for host in platform.hosts if host["verdict"] != "stays"]
        outcomes = Counter(stays=len(platform.hosts) - len(hosts))
        if not hosts:
            print(f"{platform.folder.name}: no host is converted")
            return outcomes
        if sum(one["kind"] == "IngressClass" for one in platform.classes) > 1:
            raise Failure(f"{platform.folder} has several controllers; give each one a folder of its own")
        # This makes the proxies' addresses local, so that the client can send from them.
        output(["ip", "route", "replace", "local", probes.proxies(platform), "dev", "lo"])
        requests = {host["host"]: probes.for_host(platform, host) for host in hosts}
        shared = supplies.missing(platform, self.keys, self.client.values["hash"])
        before = self.serve(platform, [*shared, *platform.classes], requests)
        # Without their class, nothing serves the Ingresses.
        shared += [one for one in platform.classes if one["kind"] != "IngressClass"]
        after = self.serve(platform, [*shared, objects.gateway_class(), *platform.conversion], requests)
        for host in hosts:
            name = host["host"]
            found = problems(requests[name], before[name], after[name], verbose)
            outcome = "differs" if host["verdict"] == "differs" else "failed" if found else "passed"
            outcomes[outcome] += 1
            if found:
                print(f"{'FAIL' if outcome == 'failed' else 'differs:'} {platform.folder.name} {name}", *found, sep="\n  ")
        seen = [one for own in before.values() for one in own]
        statuses = ", ".join(f"{count} × {status or 'none'}" for status, count in sorted(Counter(one.status for one in seen).items()))
        print(f"{platform.folder.name}: {len(seen)} requests, of which {sum(bool(one.pods) for one in seen)} reach a pod; {statuses}", flush=True)
        return outcomes


def describe(request: Request) -> str:
    headers = "".join(f", {name}: {value}" for name, value in request.headers.items())
    return f"{request.method} {request.url} from {request.source}{headers}"


def is_final_redirect(request: Request, seen: Exchange) -> bool:
    """Whether the response leads elsewhere. A redirect to HTTPS shows nothing of what the host does with the request."""
    asked = urlsplit(request.url)
    targets = map(urlsplit, seen.details.get(("target", "location"), []))
    return seen.status // 100 == 3 and any((to.scheme, to.netloc, to.path) != ("https", asked.netloc, asked.path or "/") for to in targets)


def problems(requests: list[Request], before: list[Exchange], after: list[Exchange], verbose: bool) -> list[str]:
    """Unless `verbose`, one example stands for the requests that differ in the same respect."""
    examples: dict[str, list[str]] = {}
    for request, old, new in zip(requests, before, after, strict=True):
        for what, how in disagreements(old, new):
            examples.setdefault(what, []).append(f"{describe(request)}: {how}" if how else describe(request))
    only_redirects = any(map(is_final_redirect, requests, before)) and all(one.status < 500 for one in before)
    if not examples and not only_redirects and not any(one.pods for one in before):
        return ["no request reaches a pod, so the agreement shows nothing"]
    return [line for what, found in examples.items()
            for line in (f"{what}, in {len(found)} of {len(requests)} requests", *(f"  {one}" for one in (found if verbose else found[:1])))]


def run(program: Path, platforms: list[Platform], verbose: bool) -> int:
    """Returns the exit code."""
    try:
        with tempfile.TemporaryDirectory() as keys:
            lab = Lab(program, Path(keys), platforms)
            outcomes = sum((lab.check(platform, verbose) for platform in platforms), Counter[str]())
    except Failure as failure:
        sys.exit(f"bench/platforms: {failure}")
    print(f"Hosts that are not counted: {outcomes['differs']} converted with differences, {outcomes['stays']} not converted")
    print(f"{outcomes['passed']} passed, {outcomes['failed']} failed")
    return 1 if outcomes["failed"] else 0
