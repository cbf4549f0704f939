"""The peer's HTTP connections inside a pod end when the pod leaves the mesh, because they lose their way back."""

import concurrent.futures
import contextlib
import http.client
import socket
import struct
import time
from collections.abc import Iterator

from inpod import client, server
from inpod.check import Run, check
from inpod.checks.endings import DATA, prepared
from inpod.checks.implicit_routes import CALLS, GRPC, HTTP, grpc, publish, serving_grpc
from inpod.client import Target
from inpod.frames import (DATA_FRAME, END_HEADERS, END_STREAM, HEADERS, HPACK_OK, HPACK_POST, INITIAL_WINDOW_SIZE, PREFACE, RESET, SETTINGS,
                          WINDOW_UPDATE, frame, receive)
from inpod.objects import LABEL
from inpod.pod import Pod
from testkit.polling import poll

CHUNK = 32 << 10
POST = b"POST / HTTP/1.1\r\nhost: api\r\ncontent-length: 0\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"


def add_servers(run: Run, name: str) -> list[Pod]:
    """These pods have no creation time, so the helper would take one with a just deleted pod's name for that pod."""
    return [run.cluster.add_pod(f"vault/{name}-{node.number}", node) for node in run.cluster.nodes]


def leave_mesh(run: Run, pods: list[Pod]) -> None:
    for pod in pods:
        pod.labels[LABEL] = "off"
    run.cluster.apply()


@check()
def pooled_address(run: Run) -> None:
    """Requests reach a strict pod at the address of one that left the mesh with idle connections, and was then removed."""
    source = run.pods["open/client"]

    def must_reach(pod: Pod) -> None:
        publish(run, [pod])
        replies = [client.call(source.netns, HTTP, run.timeout) for _ in range(4)]
        run.equal("responses by HTTP/1.1", {reply.error or reply.server for reply in replies}, {pod.key})
        run.equal("responses by HTTP/2", grpc(source), {pod.key: CALLS})

    for old in add_servers(run, "old"):
        with serving_grpc(run, [old]):
            must_reach(old)
            leave_mesh(run, [old])
        run.cluster.delete_pod(old)
        publish(run, [])
        new = run.cluster.add_pod(f"vault/new-{old.node.number}", old.node, old.addresses)
        run.did(f"took {old} out of the mesh, removed it, and gave its address to {new}")
        with serving_grpc(run, [new]):
            must_reach(new)


@check()
def open_response(run: Run) -> None:
    """A response that its pod can no longer continue ends at once."""
    source = run.pods["open/client"]
    pods = add_servers(run, "feed")
    targets = [run.cluster.add_service(pod.key, [pod]).at("http") for pod in pods]
    run.cluster.apply()
    with contextlib.ExitStack() as stack:
        responses = [stack.enter_context(client.endless(source.netns, target, run.timeout)) for target in targets]
        leave_mesh(run, pods)
        run.did("took a server on each node out of the mesh, under open responses")
        run.eventually("the responses end", lambda: sum(map(client.is_open, responses)), 5)


def respond_until_backlog(pod: Pod, stream: socket.socket) -> bytes:
    """Sends a complete response, whose end waits unread in the peer's socket. Returns its body."""
    def has_backlog() -> bool:
        return any(int(line.split()[1]) for line in pod.netns.run("ss", "-Htn", "dport", str(server.HTTP)).splitlines())

    stream.recv(65536)
    stream.sendall(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")
    for end in range(CHUNK, len(DATA), CHUNK):
        stream.sendall(b"%x\r\n%b\r\n" % (CHUNK, DATA[end - CHUNK:end]))
        if not poll(lambda: not has_backlog(), 1, 0.05):
            break
    stream.sendall(b"0\r\n\r\n")
    return DATA[:end]


@check(short=False)
def finished_response(run: Run) -> None:
    """A slow reader gets the whole response of a pod that has left the mesh since it sent it."""
    with prepared(run) as fixture:
        for pod in fixture.servers:
            target = run.cluster.services[pod.key].at("http")
            with fixture.listen(pod, target) as listener, client.connect(fixture.client.netns, target, run.timeout) as near:
                near.sendall(b"GET / HTTP/1.1\r\nhost: store\r\n\r\n")
                far = fixture.stack.enter_context(listener.accept()[0])
                far.settimeout(run.timeout)
                body = respond_until_backlog(pod, far)
                leave_mesh(run, [pod])
                time.sleep(1)
                with http.client.HTTPResponse(near) as response:
                    response.begin()
                    received = response.read()
                run.must(f"all {len(body)} bytes of {pod} arrive", received == body, len(received))


def add_silent_server(run: Run, key: str, node: int) -> Pod:
    """The only endpoint of an implicit route. The check holds its sockets."""
    pod = run.cluster.add_pod(key, run.cluster.nodes[node])
    pod.server.close()
    publish(run, [pod])
    run.cluster.wait_for_tunnels()
    return pod


@contextlib.contextmanager
def open_request(run: Run, pod: Pod, target: Target, request: bytes) -> Iterator[tuple[socket.socket, socket.socket]]:
    """The client's and the server's end of a request that has begun to arrive."""
    with pod.netns.entered():
        listener = socket.create_server(("", target.port))
    listener.settimeout(run.timeout)
    with listener, client.connect(run.pods["open/client"].netns, target, run.timeout) as near:
        near.sendall(request)
        with listener.accept()[0] as far:
            far.settimeout(run.timeout)
            far.recv(1, socket.MSG_PEEK)
            yield near, far


def status(stream: socket.socket) -> str:
    return client.read_line(stream).split()[1]


def is_closed(stream: socket.socket) -> bool:
    """Reads until the end of the stream, or until its timeout."""
    try:
        while stream.recv(65536):
            pass
    except OSError as error:
        return isinstance(error, ConnectionResetError)
    return True


@check()
def awaited_response(run: Run) -> None:
    """A request to a pod that leaves the mesh goes on while the pod has its rules, and then ends on both sides."""
    pod = add_silent_server(run, "vault/mute", 1)
    with open_request(run, pod, HTTP, POST) as (near, far):
        leave_mesh(run, [pod])
        run.equal("the status without a response", status(near), "502")
        run.equal("the pod sees the close", is_closed(far), True)
    pod = add_silent_server(run, "vault/late", 1)
    with open_request(run, pod, HTTP, POST) as (near, far), pod.node.helper.stopped():
        pod.labels[LABEL] = "off"
        run.cluster.publish()
        run.cluster.wait_for_objects()
        time.sleep(1)
        far.sendall(OK)
        run.equal("the status of a response while the helper is stopped", status(near), "200")


@check()
def dialled_from_node(run: Run) -> None:
    """A request that was dialled from the node needs no rules, so it outlasts them."""
    pod = add_silent_server(run, "open/late", 1)
    pod.node.helper.kill()
    with open_request(run, pod, HTTP, POST) as (near, far):
        pod.node.helper.start()
        leave_mesh(run, [pod])
        time.sleep(1)
        far.sendall(OK)
        run.equal("the status", status(near), "200")


def next_frame(stream: socket.socket, *kinds: int) -> tuple[int, int, bytes]:
    """The kind, flags and payload of the next HTTP/2 frame of one of the kinds."""
    while True:
        head = receive(stream, 9)
        payload = receive(stream, int.from_bytes(head[:3], "big"))
        if head[3] in kinds:
            return head[3], head[4], payload


def http2_body(stream: socket.socket) -> bytes | None:
    """The body of the only open response, or None if it is reset."""
    body = b""
    while True:
        kind, flags, payload = next_frame(stream, DATA_FRAME, RESET)
        if kind == RESET:
            return None
        body += payload
        if flags & END_STREAM:
            return body


@check()
def open_upload(run: Run) -> None:
    """When a pod leaves the mesh under an HTTP/2 upload, a complete response still arrives, and any other is reset."""
    # The closed window makes the response wait in the peer.
    request = PREFACE + frame(SETTINGS, 0, 0, struct.pack("!HI", INITIAL_WINDOW_SIZE, 0)) + frame(HEADERS, END_HEADERS, 1, HPACK_POST)
    for name, last_flags, expected in (("complete", END_STREAM, b"firstlast"), ("partial", 0, None)):
        pod = add_silent_server(run, f"vault/{name}", 0)
        with open_request(run, pod, GRPC, request) as (near, far):
            receive(far, len(PREFACE))
            next_frame(far, HEADERS)
            head = frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, HPACK_OK)
            far.sendall(head + frame(DATA_FRAME, 0, 1, b"first") + frame(DATA_FRAME, last_flags, 1, b"last"))
            next_frame(near, HEADERS)
            leave_mesh(run, [pod])
            upload = "cut off"
            with contextlib.suppress(EOFError, ConnectionResetError):
                upload = "cut off" if http2_body(far) is None else "complete"
            run.equal("the upload at the pod", upload, "cut off")
            near.sendall(frame(WINDOW_UPDATE, 0, 1, struct.pack("!I", CHUNK)))
            run.equal(f"the body of a {name} response", http2_body(near), expected)


@check()
def lagging_rules(run: Run) -> None:
    """New connections and requests wait for a pod that has left the mesh, but still has its strict rules."""
    for pod in add_servers(run, "lagging"):
        service = run.cluster.add_service(pod.key, [pod])
        publish(run, [pod])
        targets = [HTTP, service.at("http"), service.at("tcp"), pod.at("tcp")]
        with concurrent.futures.ThreadPoolExecutor(2 * len(targets)) as threads, pod.node.helper.stopped():
            pod.labels[LABEL] = "off"
            run.cluster.publish()
            run.cluster.wait_for_objects()
            calls = {
                f"{source} > {target}": threads.submit(client.call, run.pods[source].netns, target, 2 * run.timeout)
                for source in ("open/client", "vault/client") for target in targets
            }
            time.sleep(1)
        failed = [f"{name}: {call.result()}" for name, call in calls.items() if call.result().server != pod.key]
        run.equal(f"failed calls to {pod}", failed, [])
