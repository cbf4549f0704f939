"""An implicit route leaves trailers, cookies, expectations and a client's pauses to the two applications."""

import contextlib
import select
import socket
import struct
import time

from inpod import client, frames
from inpod.check import Run, check
from inpod.checks.endings import DATA, Fixture, Transfer, prepared
from inpod.checks.implicit_heads import ADMIN, MIRROR, Caller, has_ended, mirroring, policy
from inpod.checks.implicit_routes import HTTP, publish
from inpod.checks.routed_outages import OK, POST, TIMEOUT, Service, read_head
from inpod.checks.versions import install, old_program, replace
from inpod.frames import DATA_FRAME, END_HEADERS, HEADERS, SETTINGS, frame, receive
from testkit.objects import MESHGATE_API, Object, make, route

COOKIES = ["cookie: a=1", "cookie: b=2"]
JOINED = "cookie: a=1; b=2"
EXPECT = "expect: receipt"
END_TO_END = [b"authorization: a", b"content-type: a/b", b"retry-after: 1", b"set-cookie: a=1", b"www-authenticate: Bearer"]
FRAMING = [b"content-length: 1", b"transfer-encoding: chunked", b"connection: close", b"trailer: a"]
RESERVED = [b"x-meshgate-via: a", b"client-cert: :YQ==:", b"host: other"]
CHUNKED = b"transfer-encoding: chunked\r\n\r\n"
UPLOAD = b"PUT / HTTP/1.1\r\nhost: api\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n"
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
TOO_LARGE = b"HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n"
DEBUG = [{"name": "x-debug", "present": True}]
REPLICATION = "meta l4proto tcp"
# Seconds. It is longer than a Gateway's timeouts for heads, PINGs, idle connections and stalled readers.
PAUSE = 80


def section(*lines: bytes) -> bytes:
    return b"\r\n".join([*lines, b"", b""])


def read_fields(stream: socket.socket) -> list[bytes]:
    return sorted(line for line in read_head(stream).split(b"\r\n") if b": " in line)


def await_frame(stream: socket.socket, *kinds: int) -> bytes | None:
    """The payload of the next frame of these kinds, or `None` if none comes."""
    with contextlib.suppress(EOFError, OSError):
        while True:
            head = receive(stream, 9)
            payload = receive(stream, int.from_bytes(head[:3], "big"))
            if head[3] in kinds:
                return payload
    return None


def deny(**attributes: object) -> Object:
    """A policy for the port of `Service`."""
    denial = policy("DENY", "vault", **attributes)
    denial["spec"]["rules"][0]["networkAttributes"]["ports"] = [HTTP.port]
    return denial


def service_for_follower(fixture: Fixture) -> Service:
    """A server on the leader's node, for a client whose node can be cut off from replication."""
    fixture.client = fixture.servers[1]
    return Service(fixture, fixture.servers[0])


def declare_route(run: Run, fixture: Fixture, *policies: Object) -> None:
    """Gives the Service of `service_for_follower` an HTTPRoute."""
    parent = {"group": "", "kind": "Service", "name": "api", "port": HTTP.port}
    own_route = route("vault/api", [parent], [{"backendRefs": [parent]}])
    publish(run, fixture.servers[:1], own_route, *policies, ports=[{"name": "web", "port": HTTP.port, "appProtocol": "http"}])


def accept(service: Service) -> socket.socket:
    far = service.fixture.stack.enter_context(service.listener.accept()[0])
    far.settimeout(TIMEOUT)
    return far


def accept_http2(service: Service) -> socket.socket:
    """The server's socket, after the head of the first request."""
    far = accept(service)
    receive(far, len(frames.PREFACE))
    far.sendall(frame(SETTINGS, 0, 0))
    await_frame(far, HEADERS)
    return far


def must_guard_policy(run: Run, service: Service) -> None:
    """While `x-debug` is denied, meshgate sends the 100, and no trailer passes for a header that policies read."""
    near = service.request(b"PUT / HTTP/1.1\r\nhost: api\r\nexpect: 100-continue\r\n" + CHUNKED)
    far = accept(service)
    run.equal("the pod sees the expectation", b"expect" in read_head(far), False)
    run.equal("what the waiting client gets", read_head(near), CONTINUE)
    near.sendall(section(b"0", b"sum: 7", b"x-debug: 1", b"x_debug: 1", b"x-http-method: GET", b"x-forwarded-user: ann", *RESERVED))
    run.equal("the trailers under a policy", read_fields(far), [b"sum: 7"])
    far.sendall(OK + b"done")
    run.equal("the next response", read_head(near)[:12], OK[:12])


def add_stale_policy(run: Run, denial: Object) -> None:
    """Publishes a policy, and waits only for the leader's node."""
    cluster = run.cluster
    node = cluster.nodes[0]
    cluster.policies.append(denial)
    cluster.publish()
    cluster.wait("it has the policy", lambda: not client.get(node.netns, node.gateway, "/", "version.test")[1].endswith(f"/{cluster.version}"))


def stall_http1(service: Service) -> Transfer:
    """A response that has filled every buffer on its way."""
    near, far = service.open(response=section(b"HTTP/1.1 200 OK", b"content-length: %d" % len(DATA)))
    transfer = Transfer("the response", far, near)
    transfer.send(len(DATA) - 1)
    return transfer


def stall_http2(service: Service) -> tuple[socket.socket, socket.socket]:
    """The client's and the server's socket of a stream whose data waits for the client's window."""
    no_window = frame(SETTINGS, 0, 0, struct.pack("!HI", frames.INITIAL_WINDOW_SIZE, 0))
    near = service.request(frames.PREFACE + no_window + frame(HEADERS, END_HEADERS, 1, frames.HPACK_POST))
    far = accept_http2(service)
    far.sendall(frame(HEADERS, END_HEADERS, 1, frames.HPACK_OK) + frame(DATA_FRAME, 0, 1, b"late"))
    await_frame(near, HEADERS)
    return near, far


@check()
def implicit_trailers(run: Run) -> None:
    """A response keeps its trailers and interim headers, except for framing. A request's trailers lose reserved names too."""
    with prepared(run) as fixture:
        for server in fixture.servers:
            service = Service(fixture, server)
            near = service.request(b"POST / HTTP/1.1\r\nhost: api\r\n" + CHUNKED + section(b"1\r\nx\r\n0", *END_TO_END, *FRAMING, *RESERVED))
            far = service.respond(b"")
            run.equal("the request's trailers", read_fields(far), END_TO_END)
            far.sendall(section(b"HTTP/1.1 103 Early Hints", *END_TO_END))
            run.equal("the interim headers", read_fields(near), END_TO_END)
            far.sendall(b"HTTP/1.1 200 OK\r\n" + CHUNKED + section(b"1\r\nx\r\n0", *END_TO_END, *FRAMING))
            run.equal("the response has gained a date", b"date:" in read_head(near).lower(), False)
            run.equal("the response's trailers", read_fields(near), END_TO_END)


@check()
def implicit_continue(run: Run) -> None:
    """The pod accepts or refuses an upload before it is sent, unless a policy reads requests."""
    with prepared(run) as fixture:
        for server in fixture.servers:
            service = Service(fixture, server)
            near = service.request(UPLOAD)
            far = accept(service)
            run.equal("the pod sees the expectation", b"expect: 100-continue" in read_head(far), True)
            run.equal("responses before the pod's", len(select.select([near], [], [], run.silence)[0]), 0)
            far.sendall(CONTINUE)
            run.equal("the pod's consent", read_head(near), CONTINUE)
            near.sendall(b"body")
            run.equal("the upload", receive(far, 4), b"body")
            far.sendall(section(b"HTTP/1.1 204 No Content", b"connection: close"))
            run.equal("the next response", read_head(near)[:12], b"HTTP/1.1 204")
            for name, request in (("waits", UPLOAD), ("does not wait", UPLOAD + b"body")):
                near = service.request(request)
                far = service.respond(TOO_LARGE)
                run.equal(f"the first response to a refused client that {name}", read_head(near)[:12], TOO_LARGE[:12])
                far.settimeout(run.timeout)
                run.equal("the pod's connection is closed", has_ended(far), True)
                far.close()
            expecting = frames.HPACK_POST + b"\x00\x06expect\x0c100-continue"
            near = service.request(frames.PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, expecting))
            far = accept_http2(service)
            near.settimeout(run.silence)
            run.equal("an HTTP/2 response before the pod's", await_frame(near, HEADERS), None)
            near.settimeout(run.timeout)
            far.sendall(frame(HEADERS, END_HEADERS, 1, b"\x08\x03100"))
            run.equal("its 100 arrives", bool(await_frame(near, HEADERS)), True)
            far.sendall(frame(HEADERS, END_HEADERS, 1, frames.HPACK_OK))
            run.equal("its final head, without a date", await_frame(near, HEADERS), frames.HPACK_OK)
            publish(run, [server], deny(headers=DEBUG))
            must_guard_policy(run, service)


@check(short=False)
def implicit_old_continue(run: Run) -> None:
    """A client that waits for a 100 gets one if the pod's node has 0.3.0."""
    cluster = run.cluster
    old = old_program(cluster)
    with prepared(run) as fixture:
        fixture.stack.callback(install, cluster, cluster.files.program)
        replace(cluster, fixture.stack, "peer", cluster.nodes[0], old)
        service = service_for_follower(fixture)
        near = service.request(UPLOAD)
        run.equal("what the waiting client gets", read_head(near), CONTINUE)
        near.sendall(b"body")
        run.equal("the upload", receive(service.respond(b""), 4), b"body")
        publish(run, fixture.servers[:1], deny(headers=DEBUG))
        must_guard_policy(run, service)


@check(short=False)
def old_receiver_trailers(run: Run) -> None:
    """If the pod's node has 0.3.0, the client's node removes a trailer that could override a denied method."""
    cluster = run.cluster
    old = old_program(cluster)
    trailers = section(b"0", b"sum: 7", b"x-http-method-override: DELETE", b"x_forwarded_for: 10.0.0.1")
    with prepared(run) as fixture:
        fixture.stack.callback(install, cluster, cluster.files.program)
        replace(cluster, fixture.stack, "peer", cluster.nodes[0], old)
        service = service_for_follower(fixture)

        def must_filter(kind: str) -> None:
            near = service.request(b"POST / HTTP/1.1\r\nhost: api\r\n" + CHUNKED + trailers)
            far = service.respond(b"")
            run.equal(f"the trailers on {kind} route", read_fields(far), [b"sum: 7"])
            far.sendall(OK + b"done")
            run.equal("the response", read_head(near)[:12], OK[:12])

        publish(run, fixture.servers[:1], deny(methods=["DELETE"]))
        must_filter("an implicit")
        declare_route(run, fixture, deny(methods=["DELETE"]))
        must_filter("a declared")


@check()
def implicit_stale_messages(run: Run) -> None:
    """The pod's node alone ends a denied response that nobody reads, and guards its policy against trailers."""
    with prepared(run) as fixture:
        service = service_for_follower(fixture)
        _, far = service.open(response=section(b"HTTP/1.1 200 OK", b"content-length: %d" % (1 << 40)))
        far.settimeout(2)
        with contextlib.suppress(TimeoutError):
            while True:
                far.send(DATA[:1 << 16])
        with run.cluster.cut(REPLICATION):
            run.broke("blocked replication to the client's node, and denied a response that has filled every buffer")
            denial = deny(methods=["POST"])
            denial["spec"]["rules"] += deny(headers=DEBUG)["spec"]["rules"]
            add_stale_policy(run, denial)
            far.settimeout(run.timeout)
            run.equal("the server's connection ends", has_ended(far), True)
            must_guard_policy(run, service)


@check()
def declared_stale_trailers(run: Run) -> None:
    """On a Service's own route too, the pod's node alone guards its policy against trailers."""
    with prepared(run) as fixture:
        service = service_for_follower(fixture)
        declare_route(run, fixture)
        with run.cluster.cut(REPLICATION):
            run.broke("blocked replication to the client's node, and denied a header")
            add_stale_policy(run, deny(headers=DEBUG))
            must_guard_policy(run, service)


@check()
def implicit_split_frames(run: Run) -> None:
    """An empty DATA frame after each message is no flood, wherever a packet's end splits the frame."""
    empty = frame(DATA_FRAME, 0, 1)
    messages = 300
    with prepared(run) as fixture:
        service = Service(fixture, fixture.servers[0])
        near = service.request(frames.PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, frames.HPACK_POST))
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        far = accept_http2(service)
        delivered = 0
        with contextlib.suppress(OSError):
            while delivered < messages:
                split = delivered % len(empty)
                near.sendall(frame(DATA_FRAME, 0, 1, b"hello") + empty[:split])
                while (payload := await_frame(far, DATA_FRAME)) == b"":
                    pass
                if payload != b"hello":
                    break
                delivered += 1
                for byte in empty[split:]:
                    near.sendall(bytes([byte]))
        run.equal("messages at the pod", delivered, messages)


@check()
def implicit_waiting_request(run: Run) -> None:
    """A request that waits out a partition fails if a new policy needs more sanitizing than it has had."""
    with prepared(run) as fixture:
        service = Service(fixture, fixture.servers[1])
        with run.cluster.cut():
            early = service.request()
            run.equal("responses in a partition", len(select.select([early], [], [], run.cluster.slack)[0]), 0)
            add_stale_policy(run, deny(paths=ADMIN))
            late = service.request()
            run.equal("the response to a request from before the policy", read_head(early)[:12], b"HTTP/1.1 503")
            run.cluster.publish()
            run.equal("responses to a later request after another change", len(select.select([late], [], [], 3)[0]), 0)
        service.respond(OK + b"done")
        run.equal("its response after the partition", read_head(late)[:12], OK[:12])


@check()
def implicit_cookies(run: Run) -> None:
    """Cookies and an unknown expectation change only under a policy, even if only the pod's node has it."""
    caller = Caller(run, run.pods["open/far"], MIRROR)
    rule = policy("DENY", headers=[{"name": "cookie", "value": "c=3; d=4"}])
    denied = ["cookie: c=3", "cookie: d=4"]
    for pod in (run.pods["vault/far"], run.pods["vault/near"]):
        with mirroring(run, pod):
            for lines in (COOKIES, [EXPECT]):
                run.equal("what arrives without a policy", sorted(caller.get("/", *lines).received), [*lines, "host: api"])
            publish(run, [pod], rule)
            run.equal("statuses with a policy", [caller.get("/", *lines).status for lines in (COOKIES, denied, [EXPECT])], [200, 403, 417])
    with mirroring(run, run.pods["vault/near"]), run.cluster.cut(REPLICATION):
        run.broke("blocked replication to the client's node, and denied a pair of cookies")
        run.cluster.policies.append(rule)
        run.cluster.publish()
        run.eventually("the split pair is denied", lambda: caller.get("/", *denied).status != 403)
        run.equal("what arrives of another request", sorted(caller.get("/", *COOKIES, EXPECT).received), [JOINED, "host: api"])


@check()
def implicit_stalled_reader(run: Run) -> None:
    """A response that its client does not read ends when the client closes, and when a policy denies it."""
    spec = {"targetRefs": [{"kind": "Pod", "selector": {}}], "rules": [{"httpAttributes": {"methods": ["GET"]}}]}
    with prepared(run) as fixture:
        for server in fixture.servers:
            service = Service(fixture, server)
            transfer = stall_http1(service)
            transfer.reader.close()
            run.must("the server notices a client that has closed", has_ended(transfer.sender), transfer.written)
            transfer = stall_http1(service)
            _, far = stall_http2(service)
            publish(run, [server], make(MESHGATE_API, "AuthorizationPolicy", "vault/reading", spec=spec))
            run.did(f"denied two stalled responses of {server}")
            reset = await_frame(far, frames.RESET)
            run.must("the server's HTTP/2 stream is reset", reset, reset)
            transfer.sender.settimeout(run.timeout)
            run.must("its HTTP/1.1 connection ends", has_ended(transfer.sender), transfer.written)


@check(short=False)
def implicit_pauses(run: Run) -> None:
    """A client goes on after a pause, as in a debugger, that would end its connections to a Gateway."""
    with prepared(run) as fixture:
        service = Service(fixture, fixture.servers[1])
        transfer = stall_http1(service)
        stream, _ = stall_http2(service)
        idle, _ = service.open(response=OK + b"done")
        receive(idle, 4)
        begun = service.request(POST[:10])
        run.broke(f"paused the client for {PAUSE} s")
        time.sleep(PAUSE)
        for name, near, rest in (("between requests", idle, POST), ("within a head", begun, POST[10:])):
            if not select.select([near], [], [], 0)[0]:
                near.sendall(rest)
                service.respond(OK + b"done")
            run.equal(f"the response after a pause {name}", read_head(near)[:12], OK[:12])
        transfer.sender.close()
        run.equal("the bytes of a stalled response", len(client.read_all(transfer.reader)), transfer.written)
        stream.sendall(frame(frames.WINDOW_UPDATE, 0, 1, struct.pack("!I", 4)))
        run.equal("the data of a stalled HTTP/2 stream", await_frame(stream, DATA_FRAME, frames.RESET), b"late")
