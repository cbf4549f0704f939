"""What an EgressPolicy allows, and how it reports."""

import contextlib
import difflib
import functools
import re
import socket
import time
from collections.abc import Iterator

from inpod import client, dns, edge_conditions, meshctl, outside, server
from inpod.check import Run, check, direct, in_parallel
from inpod.client import Conversation, Target
from inpod.egress import POLICY, PORTS, Scene, dials, hosts, only, other_ports, scene, targets
from inpod.objects import LABEL
from inpod.outside import CLUSTER_DNS, PRIVATE, PUBLIC, ROTATING, ZONE, FarEnd
from inpod.pod import FAMILIES, Pod
from inpod.server import Server
from testkit import objects
from testkit.objects import Object

API_SERVER = ("10.96.1.1", "fd00:96::1:1")
API_PORT = 443
TCP_ESTABLISHED = 1
SILENT_PORT = 7100
ROTATING_HOSTS = [f"*.{domain}" for domain in ROTATING]
ROTATING_NAMES = [f"www.{domain}" for domain in ROTATING]


def mesh_rules(pod: Pod) -> list[str]:
    """Without the elements of sets, which follow the pod's traffic, and without empty chains, which the helper leaves behind."""
    listing = pod.netns.run("nft", "--stateless", "list", "ruleset")
    return re.sub(r"\s*(elements = \{[^}]*|chain \w+ \{\s*)\}", "", listing).splitlines()


def changes(pod: Pod, before: list[str]) -> list[str]:
    return [line for line in difflib.ndiff(before, mesh_rules(pod)) if line[0] in "+-"][:8]


def missing_protocols(made: Scene, pod: Pod) -> int:
    """How many pings and packets of an unknown protocol do not reach public addresses."""
    addresses = PUBLIC.pair(0)
    return 2 * len(addresses) - len(made.reached_by_other_protocols(pod.netns, addresses, made.run.silence))


def add_api_server(made: Scene) -> list[Target]:
    """It runs on node 2 itself. Returns its Service's port and its endpoints."""
    node = made.cluster.nodes[1]
    made.stack.callback(Server("api-server", node.netns).close)
    made.far_ends.append(FarEnd(made.stack, node.netns))
    endpoints = {family: [objects.endpoint(address, node.name)] for family, address in zip(FAMILIES, node.addresses, strict=True)}
    made.objects += outside.service("default/kubernetes", API_SERVER, {"tcp": (API_PORT, outside.TCP)}, endpoints)
    pairs = {Target("tcp", address, API_PORT): Target("tcp", to, outside.TCP) for address, to in zip(API_SERVER, node.addresses, strict=True)}
    made.stack.enter_context(outside.forwarding(made.node.netns, "api-server", pairs))
    return [*pairs, *pairs.values()]


def hold(made: Scene, calls: list[Target]) -> dict[Target, Conversation]:
    held = {to: made.stack.enter_context(made.run.open(made.pod, to)) for to in calls}
    made.report("open connections and flows carry 4,000 bytes", (it.call(4000).error for it in held.values()), len(held))
    return held


@contextlib.contextmanager
def listen_beside(pod: Pod, to: Target) -> Iterator[Conversation]:
    """A connection that looks like an accepted one, because the pod listens on its local port."""
    with Conversation(pod.netns, to, 5) as connection, pod.netns.open(connection.socket.family, socket.SOCK_STREAM) as listener:
        for it in (connection.socket, listener):
            it.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(connection.socket.getsockname())
        listener.listen()
        yield connection


def close_with_queued_data(made: Scene, addresses: list[str]) -> None:
    """The outside does not read these connections, so their sockets stay in the pod's kernel."""
    listener = made.stack.enter_context(made.outside.host.netns.open(socket.AF_INET6, socket.SOCK_STREAM))
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    listener.bind(("::", SILENT_PORT))
    listener.listen()
    for address in addresses:
        with client.connect(made.pod.netns, Target("tcp", address, SILENT_PORT), made.run.timeout) as stream:
            stream.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                while True:
                    stream.send(bytes(65536))


def is_open(connection: Conversation) -> bool:
    return connection.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == TCP_ESTABLISHED


def must_end_only(made: Scene, held: dict[Target, Conversation], ended: list[Target]) -> None:
    run = made.run
    staying = {to: it for to, it in held.items() if to not in ended}
    for to in ended:
        held[to].socket.settimeout(run.silence)
    # The connections end while they are idle.
    run.eventually("connections that are no longer allowed end", lambda: [str(to) for to in only("tcp", ended) if is_open(held[to])], 5)
    ended = only("udp", ended)
    run.eventually("flows that are no longer allowed end", lambda: [*filter(None, in_parallel(lambda to: not held[to].call().error and str(to), ended))], 5)
    made.forget_arrivals()
    for to in ended:
        held[to].socket.send(b"late")
    made.report("the other connections and flows stay", [f"{to}: {error}" for to, it in staying.items() if (error := it.call().error)], len(staying))
    time.sleep(run.silence)
    run.equal("later datagrams of the ended flows", made.arrived(ended), [])


@check()
def egress_networks(run: Run) -> None:
    """An EgressPolicy allows its networks and ports, leaves the cluster reachable, and denies all else."""
    with scene(run) as made:
        pod, unselected = made.pod, run.pods["vault/near"]
        api_server = add_api_server(made)
        node_ports = [to for to in targets(run.cluster.nodes[1].addresses) + other_ports(run.cluster.nodes[1].addresses) if to not in api_server]
        listed, ranged, any_port, unlisted = (made.unnamed() for _ in range(4))
        made.apply()
        made.allowed("without a policy", targets(unlisted) + node_ports + api_server)
        before = {it: mesh_rules(it) for it in (pod, unselected)}
        inside = run.ways(pod, run.pods["vault/far"]) + run.ways(pod, run.pods["legacy/far"])
        earlier = hold(made, targets(listed) + targets(unlisted) + api_server + only("tcp", [call.target for call in inside]))
        from_node = [made.stack.enter_context(Conversation(made.node.netns, Target("tcp", it, server.EXEMPT_TCP), run.timeout)) for it in pod.addresses]

        def exactly(addresses: list[str]) -> list[str]:
            return [f"{address}/{128 if ':' in address else 32}" for address in addresses]

        first = made.policy({"networks": exactly(listed), "ports": PORTS},
                            {"networks": exactly(ranged), "ports": [f"{outside.TCP}-{outside.OTHER_TCP}", outside.UDP]})
        made.apply(first, made.policy({"networks": exactly(any_port)}, name="second"))
        made.wait_until_checked(pod)
        run.did(f"selected {pod} with two policies, for public and private addresses of both families")
        must_end_only(made, earlier, targets(unlisted))
        made.report("connections that the pod has accepted from outside stay", (it.call().error for it in from_node), len(from_node))
        made.allowed("listed ports", targets(listed))
        made.allowed("a range of ports", only("tcp", targets(ranged) + other_ports(ranged)))
        made.allowed("a rule without ports, in the second policy", targets(any_port) + other_ports(any_port))
        made.allowed("the API server", api_server)
        made.denied("other addresses and ports, UDP to a TCP port, and a node", [
            *targets(unlisted), *other_ports(listed), *only("udp", targets(ranged)), *node_ports, *targets(unlisted, dns.PORT, dns.PORT),
        ])
        run.equal("pings and other protocols that arrive", made.reached_by_other_protocols(pod.netns, unlisted + any_port, run.silence), [])
        made.allowed("enrolled and unenrolled pods, and their Services", [call.target for call in inside])
        made.allowed("to the pod", [call.target for call in direct(unselected, pod)], unselected.netns)

        made.allowed("an unselected pod", targets(unlisted), unselected.netns)
        run.equal("its pings and other protocols that do not arrive", missing_protocols(made, unselected), 0)
        run.equal("changes of its rules", changes(unselected, before[unselected]), [])

        held = hold(made, targets(any_port) + targets(listed))
        listening = [made.stack.enter_context(listen_beside(pod, to)) for to in only("tcp", other_ports(any_port))]
        held |= {it.to: it for it in listening}
        close_with_queued_data(made, any_port)
        still_sending = functools.partial(pod.netns.run, "ss", "-Htn", f"dport = :{SILENT_PORT}")
        run.equal("closed sockets with queued data", len(still_sending().splitlines()), len(any_port))
        made.apply(first)
        run.did("deleted the second policy")
        must_end_only(made, held, targets(any_port) + [it.to for it in listening])
        run.eventually("the closed sockets end too", still_sending, 5)
        made.denied("new calls", targets(any_port))

        made.enforce({"networks": PUBLIC.networks + PRIVATE.networks, "ports": PORTS})
        made.allowed("whole networks", targets(unlisted))
        made.apply()
        run.eventually("without a policy, the pod has its earlier rules", lambda: changes(pod, before[pod]), 5)
        made.allowed("without a policy", other_ports(unlisted))


def look_up_in_every_way(made: Scene, rounds: int) -> None:
    """Every lookup gets an address that the pod has not seen."""
    servers = {"the Service": CLUSTER_DNS, "its endpoint": made.outside.dns_pod.addresses}
    for name, addresses in servers.items():
        for family, address in zip(FAMILIES, addresses, strict=True):
            for transport, options in (("UDP", ""), ("TCP", "use-vc")):
                resolver = made.outside.resolver(made.pod.netns, address, options)
                calls = dials(*(f"{host}." for host in ROTATING_NAMES)) * rounds
                made.allowed_by_name(f"rotating addresses from {name}, by {transport} over IPv{family}", calls, resolver)
    many = made.resolver.addresses(outside.LARGE)
    made.run.equal("addresses in responses that are truncated, and repeated over TCP", len(many), 2 * len(outside.LARGE_ADDRESSES))
    made.allowed("every ninth of them", targets(many[::9]))


@check()
def egress_hosts(run: Run) -> None:
    """A host is allowed right after its lookup, however the pod looks it up, and for longer than its TTL."""
    rule = hosts("api.payments.example", "db.corp.example", "*.storage.example", "www.shop.example", "searched.example", "mixed.example",
                 outside.EXTERNAL_TARGET, outside.LARGE, *outside.TTLS, *ROTATING_HOSTS)
    with scene(run) as made:
        made.enforce(rule)
        cached = made.resolver.addresses(*outside.TTLS)
        expired = time.monotonic() + 2
        made.allowed_by_name("a public and a private host", dials("api.payments.example", "db.corp.example"))
        made.allowed_by_name("one and two labels for a wildcard", dials("a.storage.example", "a.b.storage.example"))
        made.allowed_by_name("a chain of two CNAMEs", dials("www.shop.example"))
        made.allowed_by_name("a search domain, and capitals", dials("searched", "MiXed.Example."))
        made.allowed_by_name("an ExternalName Service for a listed host", dials("pay"))
        look_up_in_every_way(made, rounds=3)
        unlisted = made.resolver.addresses("unlisted.example", "unlisted.corp.example", "storage.example", "notstorage.example",
                                           "payments.example", "sub.api.payments.example", "later.example")
        made.denied("unlisted and similar names, and other ports of a host", targets(unlisted) + other_ports(ZONE["api.payments.example"]))
        time.sleep(max(0, expired - time.monotonic()))
        made.allowed("addresses whose TTLs of 0 and 1 s have passed", targets(cached))
        held = hold(made, targets(cached + made.resolver.addresses("db.corp.example")))
        made.enforce(hosts("later.example", "other.cdn.example", "db.corp.example"))
        run.did("replaced the policy's hosts")
        must_end_only(made, held, targets(cached))
        made.allowed("a new host, without a new lookup", targets(ZONE["later.example"]))
        made.denied("a removed host, and an unlisted alias of a listed one", targets(cached + made.resolver.addresses("alias.example")))


@check()
def egress_enrolled_dns(run: Run) -> None:
    """Lookups count as well if the cluster's DNS is enrolled, on the pod's node or on another."""
    with scene(run) as made:
        run.cluster.modes["kube-system"] = "strict"
        remote = run.cluster.add_pod(made.new_key(), made.outside.dns_pod.node)
        remote.labels = made.pod.labels
        made.enforce(hosts(outside.LARGE, *ROTATING_HOSTS))
        made.wait_until_checked(remote)
        query = dns.Question("unlisted.example").query()

        def is_served(pod: Pod) -> bool:
            with client.connect(pod.netns, made.outside.dns_pod.at("udp", 4, dns.PORT), run.silence) as flow, contextlib.suppress(OSError):
                flow.send(query)
                return bool(flow.recv(512))
            return False

        run.eventually("the DNS pod serves only enrolled pods", lambda: is_served(run.pods["legacy/client"]) or not is_served(made.pod))
        look_up_in_every_way(made, rounds=1)
        for options in ("", "use-vc"):
            made.allowed_by_name(f"on its node, by {'TCP' if options else 'UDP'}", dials(*ROTATING_NAMES), made.outside.resolver(remote.netns, options=options))
        made.denied("unlisted names", targets(made.resolver.addresses("unlisted.example", "unlisted.corp.example")))


def findings(run: Run, code: str) -> list[str]:
    return [line for line in meshctl.call(run, "analyze").stdout.splitlines() if code in line]


def must_find(run: Run, code: str, key: str, seconds: float = 5) -> None:
    run.eventually(f"{key} has the finding {code}", lambda: not any(key in line for line in findings(run, code)) and "it has none", seconds)


@check()
def egress_reports(run: Run) -> None:
    """Each verdict is logged with its host and counted once, and a policy in audit mode denies nothing."""
    with scene(run) as made:
        listed = ["api.payments.example", "db.corp.example"]
        unlisted = ["unlisted.example", "unlisted.corp.example"]
        made.enforce(hosts(*listed))
        allowed, denied = (targets(made.resolver.addresses(*names)) for names in (listed, unlisted))
        before = {verdict: made.verdicts(verdict) for verdict in ("allowed", "denied")}
        made.allowed("listed hosts", allowed)
        made.denied("unlisted hosts", denied)
        run.equal("counted verdicts", {verdict: made.verdicts(verdict) - count for verdict, count in before.items()}, {"allowed": 8, "denied": 8})
        host_of = {address: name for name, pair in ZONE.items() for address in pair}
        expected = [f"{to} {host_of[to.address]} vault/{POLICY} ok" for to in allowed]
        expected += [f"{to} {host_of[to.address]} vault/{POLICY} denied_egress by EgressPolicy" for to in denied]

        def differences() -> list[str]:
            logged = [
                f"{line['kind']}://{line['dst']} {line['host']} {line['policy_name']} {line['reason']}" + (f" by {line['policy']}" * (line["reason"] != "ok"))
                for line in made.access_log() if str(line["dst"]).endswith((f":{outside.TCP}", f":{outside.UDP}"))
            ]
            return [line for line in difflib.ndiff(sorted(expected), sorted(logged)) if line[0] in "+-"][:8]

        run.eventually("the access log has one line for each verdict, with host and policy", differences, 5)

        made.apply(made.policy(hosts(*listed), name="trial", audit=True))
        run.did("replaced the policy with one in audit mode")
        bare = made.unnamed()
        run.eventually("pings and other protocols arrive", lambda: missing_protocols(made, made.pod), 5)
        audited = made.verdicts("audited", "trial")
        start = len(made.log_lines())
        made.allowed("listed hosts", allowed)
        made.allowed_by_name("an unlisted host", dials("later.example"))
        made.allowed("bare addresses", targets(bare))
        run.equal("audited verdicts", made.verdicts("audited", "trial") - audited, len(dials("later.example")) + len(targets(bare)))
        run.eventually("the log names the host that would be denied", lambda: not any(
            "a policy in audit mode would deny this traffic" in line and re.search(r'host="?later\.example', line) for line in made.log_lines()[start:]
        ), 5)
        made.apply(made.policy(hosts(*unlisted), name="trial", audit=True), made.policy(hosts(*listed)))
        made.wait_until_checked(made.pod)
        made.denied("what only an audited policy allows, beside an enforced one", denied)


INVALID_RULES: dict[str, Object] = {
    "a wildcard inside a name": {"hosts": ["api.*.example"]},
    "a network that is none": {"networks": ["10.20.0.0/33"]},
    "a port beyond 65535": {"hosts": ["unlisted.example"], "ports": [70000]},
    "hosts that are no list": {"hosts": 5},
}


@check()
def egress_findings(run: Run) -> None:
    """An invalid policy allows nothing, and a policy that selects a permissive or unenrolled pod, or one with NET_RAW, has a finding."""
    with scene(run) as made:
        valid = {"networks": PUBLIC.networks + PRIVATE.networks, "ports": PORTS}
        calls = targets(made.unnamed())
        for name, rule in INVALID_RULES.items():
            made.enforce(valid, rule)
            made.denied(f"a valid rule beside {name}", calls)
            must_find(run, "MG0016", f"vault/{POLICY}")
            made.enforce(valid)
            made.allowed("once the policy is valid", calls)
        run.equal("its findings", findings(run, "MG0016") + findings(run, "MG0365") + findings(run, "MG0367"), [])
        made.pod.capabilities = {}
        made.enforce(valid)
        must_find(run, "MG0367", f"vault/{POLICY}")
        epoch = run.cluster.files.folders["run"] / "epoch"
        run.eventually("no released reconciler may lead", lambda: edge_conditions.MARKER not in epoch.read_text())

        permissive = made.add_pod("open")
        made.add_pod("legacy")
        made.add_pod().labels[LABEL] = "off"
        made.apply(*(made.policy(hosts("api.payments.example"), namespace=namespace) for namespace in ("vault", "open", "legacy")))
        run.did("selected a permissive pod, an unenrolled one, and one that is labeled off")
        for namespace in ("open", "legacy", "vault"):
            must_find(run, "MG0365", f"{namespace}/{POLICY}")
        made.wait_until_checked(permissive)
        made.allowed_by_name("the permissive pod", dials("api.payments.example"), made.outside.resolver(permissive.netns))
        made.denied("its other calls", calls, permissive.netns)
        run.equal("its pings and other packets that arrive", made.reached_by_other_protocols(permissive.netns, made.unnamed(), run.silence), [])
