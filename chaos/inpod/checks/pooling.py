"""The peer's HTTP connections inside a pod end when the pod leaves the mesh, because they lose their way back."""

import contextlib
import http.client
import socket
import time

from inpod import client, server
from inpod.check import Run, check
from inpod.checks.endings import DATA, prepared
from inpod.checks.implicit_routes import CALLS, HTTP, grpc, publish, serving_grpc
from inpod.objects import LABEL
from inpod.pod import Pod
from testkit.polling import poll

CHUNK = 32 << 10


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
