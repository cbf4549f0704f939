"""The peer's HTTP connections inside a pod end when the pod leaves the mesh, because they lose their way back."""

import contextlib

from inpod import client
from inpod.check import Run, check
from inpod.checks.implicit_routes import CALLS, HTTP, grpc, publish, serving_grpc
from inpod.objects import LABEL
from inpod.pod import Pod


def add_servers(run: Run) -> list[Pod]:
    return [run.cluster.add_pod(f"vault/old-{node.number}", node) for node in run.cluster.nodes]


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

    for old in add_servers(run):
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
    pods = add_servers(run)
    targets = [run.cluster.add_service(pod.key, [pod]).at("http") for pod in pods]
    run.cluster.apply()
    with contextlib.ExitStack() as stack:
        responses = [stack.enter_context(client.endless(source.netns, target, run.timeout)) for target in targets]
        leave_mesh(run, pods)
        run.did("took a server on each node out of the mesh, under open responses")
        run.eventually("the responses end", lambda: sum(map(client.is_open, responses)), 5)
