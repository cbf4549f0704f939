"""What `connect` tells a client, and which connections never meet the peer."""

import contextlib
import errno
import platform
import socket
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from inpod import client, objects, server
from inpod.check import Call, Outcome, Run, check, direct, in_parallel, machine
from inpod.client import Target
from inpod.netns import NETLINK_NETFILTER, Netns
from inpod.pod import FAMILIES, Pod

ENROLLED = ("open", "vault")
ICMP_REJECTIONS = {6301: "admin-prohibited", 6302: "host-unreachable", 6303: "no-route"}
NFLOG_GROUPS = range(15001, 15017)
NFULNL_MSG_CONFIG = 0x401


def connected_pair(run: Run, stack: contextlib.ExitStack, source: Pod, pod: Pod, family: int) -> tuple[socket.socket, socket.socket]:
    """The client's and the server's end of a new connection."""
    listener = stack.enter_context(pod.netns.open(socket.AF_INET if family == 4 else socket.AF_INET6, socket.SOCK_STREAM))
    listener.listen()
    ours = stack.enter_context(client.connect(source.netns, pod.at("tcp", family, listener.getsockname()[1]), run.timeout))
    theirs = stack.enter_context(listener.accept()[0])
    theirs.settimeout(run.timeout)
    return ours, theirs


def handshake(netns: Netns, to: Target, timeout: float) -> str:
    """Connects and sends nothing."""
    try:
        client.connect(netns, to, timeout).close()
    except OSError as error:
        return type(error).__name__
    return "connected"


def handshakes(source: Pod, targets: list[Target], timeout: float) -> set[str]:
    return set(in_parallel(lambda to: handshake(source.netns, to, timeout), targets))


def tcp_ports(pods: list[Pod], port: int = server.TCP) -> list[Target]:
    return [pod.at("tcp", family, port) for pod in pods for family in FAMILIES]


@check()
def truthful_connect(run: Run) -> None:
    """connect succeeds, is refused or waits, as the server and the policies have it."""
    cluster = run.cluster
    servers = {name: [cluster.add_pod(f"{name}/db{node.number}", node) for node in cluster.nodes] for name in ENROLLED}
    for name, pods in servers.items():
        cluster.add_service(f"{name}/empty", [])
        cluster.add_service(f"{name}/mixed", [*pods, run.pods[f"{name}/far"]])
        selector = {"matchLabels": {"app": "near"}}
        cluster.policies.append(objects.network_policy(f"{name}/closed", {"podSelector": selector, "policyTypes": ["Ingress"]}))
        for pod in pods:
            rules = f"tcp dport {server.TCP} reject with tcp reset; tcp dport {server.OTHER_TCP} drop;"
            rules += "".join(f" tcp dport {port} reject with icmpx {code};" for port, code in ICMP_REJECTIONS.items())
            pod.netns.nft(f"table inet own {{ chain input {{ type filter hook input priority 10; {rules} }}; }}")
    cluster.apply()
    cluster.wait_for_tunnels()

    def verify(name: str) -> None:
        def expect(what: str, targets: list[Target], result: str, timeout: float = run.timeout) -> None:
            run.equal(f"{name}: {what}", handshakes(run.pods[f"{name}/client"], targets, timeout), {result})

        empty = cluster.services[f"{name}/empty"]
        mixed = cluster.services[f"{name}/mixed"]
        expect("open ports", tcp_ports(servers[name], server.HTTP), "connected")
        expect("closed ports", tcp_ports(servers[name], server.CLOSED), "ConnectionRefusedError")
        for port, code in ICMP_REJECTIONS.items():
            expect(f"ports that the pod rejects as {code}", tcp_ports(servers[name], port), "ConnectionRefusedError")
        expect("a pod that a policy closes", tcp_ports([run.pods[f"{name}/near"]]), "ConnectionRefusedError")
        expect("a Service without endpoints", [empty.at("tcp", family) for family in FAMILIES], "ConnectionRefusedError")
        expect("its port with a route", [empty.at("http", family) for family in FAMILIES], "connected")
        expect("a Service with one open endpoint of three", [mixed.at("tcp", family) for family in FAMILIES] * 5, "connected")
        expect("silent ports, beyond the peer's own timeout", tcp_ports(servers[name], server.OTHER_TCP), "TimeoutError", 2.5)

    in_parallel(verify, ENROLLED)


@check()
def one_source_port(run: Run) -> None:
    """Connections from one port to several servers each reach their own."""
    source = run.pods["vault/client"]
    port = 0
    with contextlib.ExitStack() as stack:
        for key in ("vault/near", "vault/far", "open/far", "legacy/far"):
            stream = stack.enter_context(source.netns.open(socket.AF_INET, socket.SOCK_STREAM))
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            stream.settimeout(run.timeout)
            stream.bind(("", port))
            port = stream.getsockname()[1]
            stream.connect((run.pods[key].address(4), server.TCP))
            run.equal("the server that responds", client.read_line(stream).split()[0], key)
            if tuple(map(int, platform.release().split(".")[:2])) >= (6, 3):
                seen = run.pods[key].netns.run("ss", "-Htn", "state", "established", f"dport = :{port}")
                run.must("it sees the client's port", seen, " ".join(seen.split()))


@check()
def reused_source_port(run: Run) -> None:
    """A connection that meets the TIME_WAIT of one to another server reaches its own once."""
    source = run.cluster.add_pod("vault/busy", run.cluster.nodes[0])
    # Without the old conntrack entries NAT keeps the port, as it does by chance in a busy pod.
    source.netns.sysctl({"netfilter/nf_conntrack_tcp_timeout_time_wait": 0})
    run.cluster.apply()
    run.becomes("at first", direct(source, run.pods["vault/far"]), "encrypted")

    def is_reached_once(port: int) -> bool:
        results = []
        for key in ("vault/near", "vault/far") * 2:
            pod = run.pods[key]
            with pod.netns.open(socket.AF_INET, socket.SOCK_STREAM) as listener, source.netns.open(socket.AF_INET, socket.SOCK_STREAM) as stream:
                listener.listen()
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                stream.settimeout(run.timeout)
                stream.bind(("", port))
                stream.connect((pod.address(4), listener.getsockname()[1]))
                listener.accept()[0].close()
                listener.setblocking(False)
                try:
                    listener.accept()[0].close()
                    results.append(False)
                except BlockingIOError:
                    results.append(stream.recv(1) == b"")
            time.sleep(0.1)
        return all(results)

    # `connect` takes the even ports first, so these are free.
    run.equal("ports whose servers got one connection each", sum(in_parallel(is_reached_once, range(41001, 41017, 2))), 8)


@check(short=False)
def connect_waits(run: Run) -> None:
    """A strict client waits while any of the four processes restarts."""
    source = run.pods["vault/client"]
    calls = [call for call in direct(source, run.pods["vault/far"]) if call.target.protocol == "tcp"]
    for process in (process for node in run.cluster.nodes for process in (node.helper, node.peer)):
        process.kill()
        restart = threading.Timer(3, process.start)
        restart.start()
        run.equal(f"calls that fail without {process.log.stem}", run.problems(calls, "encrypted", 40), [])
        restart.join()
        run.cluster.apply()


@check()
def late_verdict(run: Run) -> None:
    """A connect that falls back to the pod network while its SYN waits for a stalled peer is not refused."""
    source, far = run.pods["open/client"], run.pods["open/far"]
    node = source.node
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        node.netns.nft(f"table inet slow {{ chain forward {{ type filter hook forward priority 0; tcp dport {server.TCP} drop; }}; }}")
        stack.callback(node.netns.nft, "add table inet slow\ndelete table inet slow")
        with contextlib.ExitStack() as stalled:
            for process in (node.peer, node.helper):
                stalled.enter_context(process.stopped())
            result = pool.submit(handshakes, source, tcp_ports([far]), 20)
            time.sleep(0.5)
            source.netns.nft("flush set inet meshgate_pod alive")
            run.broke("stalled the peer and the helper until capture had expired, and delayed the plain SYNs")
            time.sleep(1.5)
        time.sleep(2)
        stack.close()
        run.equal("the results", result.result(), {"connected"})


@check()
def outside_tcp(run: Run) -> None:
    """TCP that leaves the mesh keeps its port, and outlives the peer, the helper and a change to strict."""
    cluster = run.cluster
    shop = run.pods["shop/client"]
    unenrolled = run.pods["legacy/far"]
    with machine(run, 239) as host, contextlib.ExitStack() as stack:
        def opened(source: Pod, targets: list[Target]) -> list[client.Conversation]:
            return [stack.enter_context(run.open(source, to)) for to in targets]

        def errors(conversations: list[client.Conversation]) -> set[str]:
            return set(in_parallel(lambda conversation: conversation.call().error or "none", conversations))

        outside = tcp_ports([host, unenrolled]) + [cluster.services["legacy/far"].at("tcp", family) for family in FAMILIES]
        kept = [one for name in ("shop", *ENROLLED) for one in opened(run.pods[f"{name}/client"], outside)]
        ended = opened(shop, tcp_ports([run.pods["open/far"]])) + opened(unenrolled, tcp_ports([shop]))
        run.equal("errors at first", errors(kept + ended), {"none"})
        ports = {one.socket.getsockname()[1] for one in kept if one.to.address in host.addresses}
        run.equal("source ports that the machine sees", {stream.getpeername()[1] for stream in host.server.streams}, ports)

        cluster.modes["shop"] = "strict"
        cluster.apply()
        run.did("made the namespace shop strict")
        run.equal("errors of its plain connections into the mesh and from outside", errors(ended), {"ConnectionResetError"})
        run.equal("errors of those that leave the mesh", errors(kept), {"none"})
        shop.node.peer.kill()
        shop.node.helper.kill()
        run.broke("killed the clients' peer and helper")
        run.equal("errors of those that leave the mesh", errors(kept), {"none"})


@check()
def mixed_service(run: Run) -> None:
    """A Service's unenrolled endpoint gets its share of the connections, and the kernel carries those."""
    source = run.pods["vault/client"]
    outside = run.cluster.add_pod("vault/unenrolled", run.cluster.nodes[1])
    outside.labels[objects.LABEL] = "off"
    service = run.cluster.add_service("vault/migrating", [run.pods["vault/far"], outside])
    run.cluster.apply()
    # A peer that has just started keeps strict pods inside the mesh, and skips the endpoint. A direct call waits until that ends.
    run.equal("errors of direct calls", {client.call(source.netns, outside.at("tcp", it), run.timeout).error for it in FAMILIES}, {""})
    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(run.open(source, service.at("tcp", family))) for family in FAMILIES for _ in range(4)]
        passed = [one for one in opened if one.call().server == outside.key]
        run.equal("those of 8 that it gets", len(passed), 4)
        source.node.peer.kill()
        run.broke("killed the client's peer")
        run.equal("their errors", {one.call(500_000).error for one in passed}, {""})


@check()
def server_enrolls(run: Run) -> None:
    """A server that turns permissive ends the plain connections of strict clients, and keeps the others."""
    pod = run.cluster.add_pod("legacy/joining", run.cluster.nodes[1])
    service = run.cluster.add_service("legacy/joining", [pod])
    run.cluster.apply()
    with contextlib.ExitStack() as stack:
        targets = [*tcp_ports([pod]), service.at("tcp")]
        opened = {name: [stack.enter_context(run.open(run.pods[f"{name}/client"], to)) for to in targets] for name in (*ENROLLED, "legacy")}
        pod.labels[objects.LABEL] = "permissive"
        run.cluster.apply()
        for _ in range(2):
            run.equal("errors of the others", {one.call().error for one in opened["open"] + opened["legacy"]}, {""})
            run.eventually("those of the strict client end", lambda: [str(one.to) for one in opened["vault"] if not one.call().error], 5)


@check()
def public_connections(run: Run) -> None:
    """A pod that goes from off to strict ends what it has accepted from the internet, and keeps what it has opened."""
    cluster, internet = run.cluster, run.cluster.internet
    pod = cluster.add_pod("legacy/exposed", cluster.nodes[1])
    cluster.apply()
    with contextlib.ExitStack() as stack:
        accepted = [stack.enter_context(run.open(internet, to)) for to in tcp_ports([pod])]
        kept = [stack.enter_context(run.open(pod, to)) for to in tcp_ports([internet])]
        kept += [stack.enter_context(run.open(internet, pod.at("tcp", family, server.EXEMPT_TCP))) for family in FAMILIES]
        run.equal("errors at first", {one.call().error for one in accepted + kept}, {""})
        pod.labels[objects.LABEL] = "strict"
        cluster.apply()
        run.equal("accepted connections that go on", [str(one.to) for one in accepted if not one.call().error], [])
        fixed = stack.enter_context(pod.netns.open(socket.AF_INET, socket.SOCK_STREAM))
        fixed.settimeout(run.timeout)
        fixed.bind(("", 179))
        fixed.connect((internet.address(4), server.OTHER_TCP))
        client.read_line(fixed)
        pod.node.helper.kill()
        pod.node.helper.start()
        cluster.apply()
        run.did("opened a connection from a fixed port, and restarted the helper")
        fixed.sendall(b"marker\n")
        run.equal("whether that one gets a reply", bool(fixed.recv(1)), True)
        run.equal("errors of the opened and exempt ones", {one.call().error for one in kept}, {""})


@check()
def closed_listeners(run: Run) -> None:
    """Turning strict tells an accepted connection from an opened one, whatever its port and without its listener."""
    def connect(source: Pod, target: Pod, source_port: int, target_port: int) -> tuple[socket.socket, socket.socket]:
        with target.netns.open(socket.AF_INET, socket.SOCK_STREAM) as listener:
            listener.bind(("", target_port))
            listener.listen()
            ours = stack.enter_context(source.netns.open(socket.AF_INET, socket.SOCK_STREAM))
            ours.bind(("", source_port))
            ours.connect((target.address(4), listener.getsockname()[1]))
            return ours, stack.enter_context(listener.accept()[0])

    def carries(writer: socket.socket, reader: socket.socket) -> bool:
        reader.settimeout(run.timeout)
        try:
            writer.sendall(b"x")
            return reader.recv(1) == b"x"
        except OSError:
            return False

    pod, internet = run.cluster.add_pod("legacy/transfers", run.cluster.nodes[1]), run.cluster.internet
    run.cluster.apply()
    with contextlib.ExitStack() as stack:
        accepted = {port: connect(internet, pod, 0, port) for port in (40000, 40001)}
        opened = {port: connect(pod, internet, port, 0)[::-1] for port in (700, 40002, 40003)}
        run.equal("connections that fail at first", [port for port, ends in (accepted | opened).items() if not carries(*ends)], [])
        pod.labels[objects.LABEL] = "strict"
        run.cluster.apply()
        run.equal("accepted connections that go on", [port for port, ends in accepted.items() if carries(*ends)], [])
        run.equal("opened connections that end", [port for port, ends in opened.items() if not carries(*ends)], [])


@check()
def unseen_enrollment(run: Run) -> None:
    """A strict client's plain connection ends although the first report of it reached no peer."""
    pod = run.cluster.add_pod("legacy/joining", run.cluster.nodes[1])
    run.cluster.apply()
    with contextlib.ExitStack() as stack:
        opened = [stack.enter_context(run.open(run.pods["vault/client"], to)) for to in tcp_ports([pod])]
        pod.labels[objects.LABEL] = "permissive"
        run.cluster.apply()
        pod.node.helper.kill()
        pod.node.peer.kill()
        run.broke("enrolled the server, and killed its helper and peer")
        for one in opened:
            one.call()
        pod.node.helper.start()
        pod.node.peer.start()
        run.eventually("the connections end", lambda: [str(one.to) for one in opened if not one.call().error], 10)


@check()
def reader_is_reset(run: Run) -> None:
    """When a change to strict ends a plain connection, the end that only reads is reset too."""
    def outcome(ends: tuple[socket.socket, socket.socket]) -> str:
        writer, reader = ends
        writer.sendall(b"plain")
        return read(reader)

    def read(reader: socket.socket) -> str:
        try:
            return repr(reader.recv(16))
        except OSError as error:
            return type(error).__name__

    with contextlib.ExitStack() as stack:
        pairs = []
        for client_key, server_key in (("shop/client", "shop/far"), ("legacy/client", "shop/far"), ("shop/client", "open/far")):
            for family in FAMILIES:
                first, second = (connected_pair(run, stack, run.pods[client_key], run.pods[server_key], family) for _ in range(2))
                pairs += [first, (second[1], second[0])]
        idle = [connected_pair(run, stack, run.pods["legacy/client"], run.pods["shop/far"], family) for family in FAMILIES]
        run.cluster.modes["shop"] = "strict"
        run.cluster.apply()
        run.did("made the namespace shop strict, and wrote on one end of each connection")
        run.equal("what the other ends read", set(in_parallel(outcome, pairs)), {"ConnectionResetError"})
        for caller, _ in idle:
            caller.close()
        run.equal("what a server reads if its client only closes", {read(accepted) for _, accepted in idle}, {"ConnectionResetError"})


@check()
def late_caller_is_reset(run: Run) -> None:
    """A plain connection that a pod accepts just before it turns strict does not stay open at the server."""
    source = run.pods["legacy/client"]
    pods = [run.cluster.add_pod(f"shop/busy-{number}", run.cluster.nodes[0]) for number in range(4)]
    is_strict = threading.Event()

    def keep_calling(pod: Pod) -> None:
        while not is_strict.is_set():
            client.call(source.netns, pod.at("tcp"), run.silence)

    def change_to(mode: str, outcome: Outcome) -> None:
        run.cluster.modes["shop"] = mode
        run.cluster.apply()
        run.becomes(mode, [Call(source, pod.at("tcp"), pod) for pod in pods], outcome)

    for earlier in ("off", "permissive") * 3:
        change_to(earlier, "plain")
        is_strict.clear()
        with ThreadPoolExecutor(len(pods)) as callers:
            calls = callers.map(keep_calling, pods)
            try:
                change_to("strict", "refused")
            finally:
                is_strict.set()
            list(calls)
        run.eventually("the servers' connections end", lambda: [str(pod) for pod in pods if pod.server.streams], 5)


@check()
def server_ports(run: Run) -> None:
    """Closed connections keep no server from listening on their client's port, and no client from connecting."""
    source, pod = (run.cluster.add_pod(f"vault/{name}", run.cluster.nodes[node]) for node, name in enumerate(("busy", "few-ports")))
    pod.netns.sysctl({"ipv4/ip_local_port_range": "40000 40007"})
    run.cluster.apply()
    run.becomes("at first", direct(source, pod), "encrypted")
    with pod.netns.open(socket.AF_INET, socket.SOCK_STREAM) as listener:
        listener.bind(("", 7100))
        listener.listen()
        listener.settimeout(run.timeout)
        ports = []
        with contextlib.suppress(TimeoutError):
            for _ in range(32):
                client.connect(source.netns, pod.at("tcp", 4, 7100), run.timeout).close()
                stream, (_, port) = listener.accept()
                with stream:
                    stream.recv(1)
                ports.append(port)
    run.equal("connections to a pod with 8 ephemeral ports", len(ports), 32)
    with pod.netns.open(socket.AF_INET, socket.SOCK_STREAM) as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind(("", ports[0]))
            listener.listen()
            problem = "none"
        except OSError as error:
            problem = str(error)
        run.equal("the error of a listener on the first one's port", problem, "none")


@check()
def own_firewall(run: Run) -> None:
    """A pod's own filters judge its program's SYN and not the peer's copy, and see clients arrive on eth0."""
    pod = run.cluster.add_pod("vault/filtered", run.cluster.nodes[0])
    rules = "oif lo accept; tcp flags == syn meta mark != 7 reject with tcp reset;"
    pod.netns.nft(f"table inet own {{ chain output {{ type filter hook output priority 0; {rules} }}; }}")
    rules = f"iif lo accept; tcp dport {server.OTHER_TCP} drop; udp dport {server.OTHER_UDP} drop;"
    pod.netns.nft(f"table inet own {{ chain input {{ type filter hook input priority 0; {rules} }}; }}")
    run.cluster.apply()
    run.becomes("ports that it allows", direct(run.pods["vault/far"], pod), "encrypted")
    run.expect("ports that it drops", direct(run.pods["vault/far"], pod, server.OTHER_TCP, server.OTHER_UDP), "refused")
    for key in ("vault/far", "legacy/far"):
        results = {}
        for mark in (0, 7):
            with pod.netns.open(socket.AF_INET, socket.SOCK_STREAM) as stream:
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
                stream.settimeout(run.timeout)
                results[mark] = stream.connect_ex((run.pods[key].address(4), server.TCP))
        run.equal(f"errors by mark, to {key}", results, {0: errno.ECONNREFUSED, 7: 0})


@contextlib.contextmanager
def pod_without_queue(run: Run) -> Iterator[Pod]:
    pod = run.cluster.add_pod("vault/unheld", run.cluster.nodes[0])
    with pod.netns.open(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as log:
        for group in NFLOG_GROUPS:
            bind = struct.pack("!2xH", group) + struct.pack("=HHB3x", 5, 1, 1)
            log.send(struct.pack("=IHH8x", 16 + len(bind), NFULNL_MSG_CONFIG, 1) + bind)
        run.did("took all NFLOG groups that the helper could use in a new pod")
        yield pod


@check()
def without_queue(run: Run) -> None:
    """A pod whose SYNs cannot be held is still carried."""
    far = run.pods["vault/far"]
    with pod_without_queue(run) as pod:
        run.cluster.apply()
        run.becomes("to a strict pod", direct(pod, far), "encrypted")
        run.expect("to a pod outside the mesh", direct(pod, run.pods["legacy/far"]), "plain")
        errors = {client.call(pod.netns, to, run.timeout).error for to in tcp_ports([far], server.CLOSED)}
        run.equal("a closed port", errors, {"ConnectionResetError"})


@check(short=False)
def half_closed(run: Run) -> None:
    """A half-closed connection outlasts conntrack's default timeout."""
    with contextlib.ExitStack() as stack:
        far = run.pods["vault/far"]
        listener = stack.enter_context(far.netns.open(socket.AF_INET, socket.SOCK_STREAM))
        listener.listen()
        to = far.at("tcp", 4, listener.getsockname()[1])
        ours = stack.enter_context(client.connect(run.pods["vault/client"].netns, to, run.timeout))
        theirs = stack.enter_context(listener.accept()[0])
        ours.shutdown(socket.SHUT_WR)
        time.sleep(70)
        theirs.sendall(b"late\n")
        run.equal("the reply after 70 s", client.read_line(ours), "late")
