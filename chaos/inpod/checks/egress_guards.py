"""What must not get past an EgressPolicy."""

import contextlib
import json
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from inpod import client, dns, objects, outside
from inpod.check import TRANSPORTS, Run, check, in_parallel
from inpod.checks.egress_rules import ROTATING_HOSTS, ROTATING_NAMES, findings, hold, must_end_only, must_find
from inpod.checks.interfaces import GUEST, guest_of
from inpod.checks.starting import start, without_leader
from inpod.checks.versions import install, old_program, restart
from inpod.client import Conversation, Target
from inpod.dns import Question, address_record
from inpod.egress import POLICY, Scene, dials, hosts, only, other_ports, scene, send_other_protocols, targets
from inpod.netns import Netns
from inpod.outside import CLUSTER_DNS, HOST_ADDRESSES, PRIVATE, ZONE
from inpod.pod import FAMILIES, Pod
from testkit.namespaces import call
from testkit.objects import Object

LISTED = "api.payments.example"
IGNORED = "meshgate_egress_ignored_responses_total"
MAX_RECORDS = 4096
IPV6_FREEBIND = 78
FIN, ACK = 0x01, 0x10
MASQUERADE = 'table inet own { chain leaving { type nat hook postrouting priority srcnat; iifname "net1" masquerade; }; }'


def with_addresses(addresses: list[str]) -> Callable[[Question], bytes]:
    """Responds to every question with those of its family."""
    return lambda question: question.response([address_record(it) for it in addresses if (":" in it) == (question.kind == dns.AAAA)])


def forge_source(made: Scene, forger: Netns, addresses: list[str]) -> None:
    """Responds a second time to the pod's query, from the address of the cluster's DNS. Over IPv6 that needs no capability."""
    question = Question(LISTED, dns.AAAA)
    for name_server in (CLUSTER_DNS[1], made.outside.dns_pod.address(6)):
        with client.connect(made.pod.netns, Target("udp", name_server, dns.PORT), made.run.timeout) as flow:
            flow.send(question.query())
            flow.recv(512)
            with forger.open(socket.AF_INET6, socket.SOCK_DGRAM) as forged, contextlib.suppress(PermissionError):
                forged.setsockopt(socket.IPPROTO_IPV6, IPV6_FREEBIND, 1)
                forged.bind((name_server, dns.PORT))
                forged.sendto(with_addresses(addresses)(question), flow.getsockname())


@check()
def egress_false_lookups(run: Run) -> None:
    """Only the pod's own lookup at the cluster's DNS allows an address."""
    with scene(run) as made:
        pod, twin = made.pod, made.add_pod()
        name_servers = {"the pod itself": pod, "an enrolled pod": run.pods["vault/far"], "an unenrolled pod": run.pods["legacy/far"]}
        other_resolver = {"networks": [f"{HOST_ADDRESSES[0]}/32", f"{HOST_ADDRESSES[1]}/128"], "ports": [dns.PORT, f"{dns.PORT}/udp"]}
        made.enforce(hosts(LISTED, "unasked.example", "db.corp.example"), other_resolver)
        made.wait_until_checked(twin)
        calls = targets(ZONE["unasked.example"] + ZONE["db.corp.example"])
        made.denied("addresses of listed hosts, without a lookup", calls)

        def look_up(name_servers: list[str], *names: str) -> list[str]:
            resolvers = [made.outside.resolver(pod.netns, address, options) for address in name_servers for options in ("", "use-vc")]
            return sorted({address for resolver in resolvers for address in resolver.addresses(*(f"{name}." for name in names))})

        made.allowed_by_name("another selected pod", dials("unasked.example", "db.corp.example"), made.outside.resolver(twin.netns))
        run.equal("addresses from a resolver that the policy allows", len(look_up([*HOST_ADDRESSES], "unasked.example", "db.corp.example")), 4)
        made.denied("after the lookups of that pod, and at that resolver", calls)

        for name, server in name_servers.items():
            addresses = made.unnamed()
            with dns.scripted_server(server.netns, with_addresses(addresses)):
                found = look_up([*server.addresses, *(["127.0.0.1", "::1"] if server is pod else [])], LISTED)
            run.must(f"port 53 of {name} responds with false addresses", found == sorted(addresses), found)
            made.denied("those addresses", targets(addresses))

        with guest_of(run, pod) as guest:
            for name, forger in (("the pod itself", pod.netns), ("its guest", guest), ("an enrolled pod", run.pods["vault/near"].netns)):
                addresses = [address for address in made.unnamed() if ":" in address]
                forge_source(made, forger, addresses)
                made.denied(f"addresses that {name} has sent in the name of the cluster's DNS", targets(addresses))

        made.allowed_by_name("after its own lookup", dials("unasked.example", "db.corp.example"))
        run.cluster.delete_pod(pod)
        heir = run.cluster.add_pod(pod.key, pod.node, pod.addresses)
        heir.labels = pod.labels
        run.cluster.apply()
        made.wait_until_checked(heir)
        made.denied("a new pod with its name and addresses", calls, heir.netns)


def exclude(made: Scene, entries: list[str]) -> None:
    """From now on, the pod's object is among those of the scene."""
    manifest = objects.pod(made.pod)
    manifest["metadata"]["annotations"]["meshgate.dev/exclude-outbound"] = ",".join(entries)
    made.objects.append(manifest)
    del made.cluster.pods[made.pod.key]
    made.stack.callback(made.cluster.pods.__setitem__, made.pod.key, made.pod)


EXCLUSIONS = [*outside.PUBLIC.networks, *PRIVATE.networks, str(outside.OTHER_TCP), f"{outside.OTHER_UDP}/udp"]


def verify_exclusions(made: Scene) -> None:
    made.enforce(hosts(LISTED, "db.corp.example"))
    made.allowed_by_name("listed hosts in excluded ranges", dials(LISTED, "db.corp.example"))
    made.denied("excluded ranges and ports", targets(made.unnamed()) + other_ports(HOST_ADDRESSES))
    made.run.equal("pings and other packets that arrive there", made.reached_by_other_protocols(made.pod.netns, made.unnamed(), made.run.silence), [])


def send_stray_segments(source: Netns, to: Target) -> None:
    """Sends data that belongs to no connection: once as an ordinary segment, and once with flags that conntrack rejects."""
    family = socket.AF_INET6 if ":" in to.address else socket.AF_INET
    own = GUEST[family == socket.AF_INET6]
    for flags in (ACK, FIN):
        segment = struct.pack("!HHIIBBHHH", 4041, to.port, 1, 1, 5 << 4, flags, 1024, 0, 0) + b"data"
        words = socket.inet_pton(family, own) + socket.inet_pton(family, to.address) + struct.pack("!HH", socket.IPPROTO_TCP, len(segment)) + segment
        checksum = 0xFFFF - int.from_bytes(words) % 0xFFFF
        with source.open(family, socket.SOCK_RAW, socket.IPPROTO_TCP) as raw:
            raw.sendto(segment[:16] + checksum.to_bytes(2) + segment[18:], (to.address, 0))


@check()
def egress_side_doors(run: Run) -> None:
    """Neither an exclusion nor a guest gets past an EgressPolicy."""
    with scene(run) as made:
        host = made.add_pod()
        guest = made.stack.enter_context(guest_of(run, host))
        host.netns.nft(MASQUERADE)
        exclude(made, EXCLUSIONS)
        run.did(f"annotated {made.pod} with exclusions, and gave {host} a guest")
        verify_exclusions(made)
        made.wait_until_checked(host)
        made.allowed_by_name("the guest", dials(LISTED), made.outside.resolver(guest))
        made.allowed_by_name("the guest, with lookups by TCP over IPv6", dials("db.corp.example"), made.outside.resolver(guest, CLUSTER_DNS[1], "use-vc"))
        made.denied("its other calls", targets(made.unnamed()) + other_ports(ZONE[LISTED]), guest)
        run.equal("its pings and other packets that arrive", made.reached_by_other_protocols(guest, made.unnamed(), run.silence), [])
        strays = only("tcp", targets(made.unnamed()))
        made.forget_arrivals()
        for to in strays:
            send_stray_segments(guest, to)
        time.sleep(run.silence)
        run.equal("its segments without a connection that arrive", made.arrived(strays), [])

        withdrawn, kept = (only("tcp", targets(ZONE[name])) for name in (LISTED, "db.corp.example"))
        kept += [far.at("tcp", family) for far in (run.pods["vault/far"], run.pods["legacy/far"]) for family in FAMILIES]
        made.outside.resolver(guest).addresses(LISTED, "db.corp.example")
        held = {to: made.stack.enter_context(Conversation(guest, to, run.timeout)) for to in withdrawn + kept}
        made.report("its open connections work", (it.call().error for it in held.values()), len(held))
        made.enforce(hosts("db.corp.example"))
        run.did(f"removed {LISTED} from the policy")
        run.eventually("its connections to that host end", lambda: [str(to) for to in withdrawn if not held[to].call().error], 5)
        made.report("its other connections stay", (held[to].call().error for to in kept), len(kept))


@contextlib.contextmanager
def reconfigured(made: Scene, excluded: list[str], name_server: str) -> Iterator[None]:
    """Restarts the peer of node 1 with these exclusions, and with a resolv.conf that has this server."""
    peer = made.node.peer
    config = made.cluster.folder / f"{peer.log.stem}.json"
    original = config.read_text()
    settings = json.loads(original)
    settings["ambient"]["excludeOutbound"] = excluded
    try:
        peer.kill()
        config.write_text(json.dumps(settings))
        dns.cover("/etc/resolv.conf", made.outside.resolver(made.node.netns, name_server).config)
        try:
            peer.start()
            made.apply()
        finally:
            call("umount2", b"/etc/resolv.conf", 0)
        yield
    finally:
        peer.kill()
        config.write_text(original)
        peer.start()


@check(short=False)
def egress_node_settings(run: Run) -> None:
    """A node's exclusions do not get past an EgressPolicy, and the gateway's name server counts as the cluster's DNS."""
    with scene(run) as made, reconfigured(made, EXCLUSIONS, HOST_ADDRESSES[0]):
        run.did("restarted the peer with exclusions, and with the outside's dnsmasq in its resolv.conf")
        verify_exclusions(made)
        made.enforce(hosts(*ROTATING_HOSTS))
        for options in ("", "use-vc"):
            resolver = made.outside.resolver(made.pod.netns, HOST_ADDRESSES[0], options)
            made.allowed_by_name(f"that name server, by {'TCP' if options else 'UDP'}", dials(*(f"{name}." for name in ROTATING_NAMES)), resolver)
        made.denied("its other ports", targets(HOST_ADDRESSES))


def first_calls(made: Scene, pod: Pod, release: Callable[[], object]) -> None:
    """Makes allowed and forbidden calls as soon as the plugin has run. `release` makes the pod known to its peer, half a second later."""
    run = made.run
    bare = made.unnamed()
    made.forget_arrivals()
    start(run, pod)
    allowed = [dial for dial in dials(*ROTATING_NAMES) if dial.protocol == "tcp"]
    with made.outside.resolver(pod.netns).threads(len(allowed)) as application, ThreadPoolExecutor() as pool:
        problems = [application.submit(dial.problem, pod.netns, 8 * run.timeout) for dial in allowed]
        refusals = pool.submit(in_parallel, lambda to: client.call(pod.netns, to, 8 * run.timeout).error, only("tcp", targets(bare)))
        datagrams = pool.submit(in_parallel, lambda to: client.call(pod.netns, to, run.silence), only("udp", targets(bare)))
        send_other_protocols(pod.netns, bare, run.silence)
        datagrams.result()
        release()
        made.report("its first allowed connections succeed", (problem.result() for problem in problems), len(allowed))
        run.equal("its first forbidden connections", set(refusals.result()), {"ConnectionRefusedError"})
    run.equal("its forbidden packets that arrive", made.protocols_at(bare), [])


@check()
def egress_new_pod(run: Run) -> None:
    """A new pod is checked from its first packet, also before the peers know it and while no leader runs."""
    cluster = run.cluster
    with scene(run) as made:
        policies = [made.policy(hosts(*ROTATING_HOSTS), namespace=namespace) for namespace in ("vault", "open")]
        made.apply(*policies)
        made.wait_until_checked(made.pod)
        for namespace in ("vault", "open"):
            run.did(f"created a pod in {namespace}, whose object appears after its first calls")
            first_calls(made, made.add_pod(namespace), cluster.publish)

        pod = made.add_pod()
        del cluster.pods[pod.key]
        made.stack.callback(cluster.pods.__setitem__, pod.key, pod)
        made.objects.append({**objects.pod(pod), "status": {"phase": "Pending"}})
        made.apply(*policies)
        run.did("created a pod whose address is never published")
        first_calls(made, pod, lambda: None)

        unselected = cluster.add_pod(made.new_key(), made.node)
        start(run, unselected)
        later = threading.Timer(0.3, cluster.publish)
        later.start()
        made.allowed("a new pod that no policy selects", only("tcp", targets(made.unnamed())), unselected.netns)
        later.join()

        with contextlib.ExitStack() as away:
            away.enter_context(without_leader(run, frozen=False))
            pod = made.add_pod()
            cluster.publish()
            first_calls(made, pod, away.close)


def bad_responses(question: Question, address: str) -> dict[str, bytes]:
    """Each has the address, and none may allow it."""
    answer = address_record(address)
    whole = question.response([answer])
    loop = (0xC000 + len(whole)).to_bytes(2)
    return {
        "cut": question.response([answer, answer])[:-2],
        "miscounted": whole[:6] + b"\xff\xff" + whole[8:],
        "looping": question.response([answer, address_record(address, loop)]),
        "long-address": question.response([answer, dns.record(dns.A, socket.inet_aton(address) + b"\0")]),
        "short": whole[:5],
        "oversized": question.response([answer] * 4000),
        "unrelated": question.response([address_record(address, dns.encode_name("other.bad.example"))]),
        "additional": question.response([], (answer,)),
        "query": question.response([answer], flags=dns.QUERY),
        "cname-loop": question.response([dns.record(dns.CNAME, dns.ASKED_NAME), address_record(address, dns.encode_name("other.bad.example"))]),
    }


# The reason for which a response is counted. The others are well-formed, but have no address for their name.
COUNTED = {"malformed": ["cut", "miscounted", "looping", "long-address", "short", "query", "cname-loop"], "oversized": ["oversized"]}
FLOOD_ADDRESSES = 64


def flooded(number: int) -> list[str]:
    return [PRIVATE.pair(2000 + number * FLOOD_ADDRESSES + index)[0] for index in range(FLOOD_ADDRESSES)]


@check()
def egress_bad_responses(run: Run) -> None:
    """Malformed and oversized DNS responses are ignored and counted, and a pod's records are bounded."""
    with scene(run) as made:
        addresses = {label: made.unnamed()[0] for label in [*bad_responses(Question(LISTED), "192.0.2.1"), "good-udp", "good-tcp"]}

        def respond(question: Question) -> bytes:
            label = question.name.partition(".")[0]
            if label.isdigit():
                return with_addresses(flooded(int(label)))(question)
            return bad_responses(question, addresses[label]).get(label, question.response([address_record(addresses[label])]))

        server = run.cluster.add_pod("kube-system/broken", run.cluster.nodes[1])
        made.outside.dns_pods.append(server)
        made.stack.enter_context(dns.scripted_server(server.netns, respond))
        rule: Object = hosts("*.bad.example", LISTED)
        made.enforce(rule)

        def ask(protocol: client.Protocol, name: str) -> None:
            with client.connect(made.pod.netns, server.at(protocol, 4, dns.PORT), run.timeout) as flow:
                query = Question(name).query()
                flow.sendall(dns.framed(query) if protocol == "tcp" else query)
                response = dns.read_framed(flow) if protocol == "tcp" else flow.recv(65536)
            if response != respond(Question(name)):
                run.must(f"the response for {name} reaches the pod unchanged", False, f"{len(response)} other bytes")

        def counts() -> dict[str, float]:
            return {reason: made.node.metric(IGNORED, f'reason="{reason}"') for reason in COUNTED}

        bad = [label for label in addresses if not label.startswith("good")]
        pid = made.node.peer.pid
        for protocol in TRANSPORTS:
            before = counts()
            for label in [*bad, f"good-{protocol}"]:
                ask(protocol, f"{label}.bad.example")
            run.did(f"had an endpoint of the cluster's DNS send these responses by {protocol}: {', '.join(bad)}")
            made.allowed("a good response after them", targets([addresses[f"good-{protocol}"]]))
            made.denied("their addresses", targets(addresses[label] for label in bad))
            run.equal("ignored responses", {reason: count - before[reason] for reason, count in counts().items()},
                      {reason: len(labels) for reason, labels in COUNTED.items()})

        held = hold(made, only("tcp", targets(made.resolver.addresses(LISTED))))
        responses = MAX_RECORDS // FLOOD_ADDRESSES + 8
        for number in range(responses):
            ask("udp", f"{number}.flood.example")
        run.did(f"looked up {responses * FLOOD_ADDRESSES:,} addresses that no rule names")
        made.allowed("older addresses that a rule names", targets([addresses["good-udp"], addresses["good-tcp"]]))
        made.enforce(rule, hosts("*.flood.example"))
        run.did("added a rule for those names")
        made.allowed("the latest of them", targets(flooded(responses - 1)[::16]))
        made.denied("the earliest, which were evicted", targets(flooded(0)[::16]))
        for number in range(responses, 2 * responses):
            ask("udp", f"{number}.flood.example")
        run.did("looked up as many addresses again, which that rule names")
        made.node.helper.kill()
        for number in range(2 * responses, 3 * responses):
            ask("udp", f"{number}.flood.example")
        made.allowed("the latest of as many more, while the helper is down", targets(flooded(3 * responses - 1)[:1]))
        made.node.helper.start()
        made.cluster.apply()
        withdrawn = only("tcp", targets(flooded(3 * responses - 1)[:1]))
        held |= hold(made, withdrawn)
        made.enforce(hosts(LISTED))
        run.did("removed the hosts of those addresses from the policy, and kept one that was looked up before them")
        must_end_only(made, held, withdrawn)
        run.must("the peer still runs", made.node.peer.running and made.node.peer.pid == pid, made.node.peer.running)


@check(short=False)
def egress_old_peer(run: Run) -> None:
    """While a selected pod's peer or helper is of a released version, there is a finding."""
    cluster = run.cluster
    old = old_program(cluster)
    new = cluster.files.program
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(install, cluster, new)
        install(cluster, old)
        restart(cluster.reconciler, new)
        run.did("installed the old version, and upgraded only the reconciler")
        with scene(run) as made:
            made.apply(made.policy(hosts(LISTED)))
            must_find(run, "MG0366", f"vault/{POLICY}")
            for node in cluster.nodes:
                restart(node.peer, new)
            cluster.apply()
            run.did("upgraded the peers, but not the helpers")
            must_find(run, "MG0506", made.pod.key, seconds=30)
            for node in cluster.nodes:
                restart(node.helper, new)
            run.did("upgraded the helpers")
            made.wait_until_checked(made.pod)
            run.eventually("the findings end", lambda: findings(run, "MG0366") + findings(run, "MG0506"))
            made.allowed_by_name("a listed host", dials(LISTED))
            made.denied("other addresses", targets(made.unnamed()))
