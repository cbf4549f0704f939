"""Scenarios of `ambient` in which a workload must behave as on the plain network. Each also runs without the label, as a control."""

import json
import re
from collections.abc import Iterator

import programs
from mesh import Lab, Report, until
from pods import WEB_PORT, Json, Namespace, Pod, pod_object
from programs import script
from testkit.polling import poll

# One attempt, which fails without a response in 15 s.
CALL_SERVICE = r"""
exec 3<>/dev/tcp/server/80
printf 'GET /%s HTTP/1.0\r\n\r\n' "$0" >&3
read -r -t 15 status <&3
[[ $status == *200* ]]
"""
UPLOAD_BYTES = 6 << 20
# Ends once every byte is acknowledged, which is what a long linger waits for.
UPLOAD = f"head -c {UPLOAD_BYTES} /dev/zero | socat -u - TCP:sink:9000,linger=120,shut-close"
# Reads about 300 KB a second, so that the Job's pod is gone before the last byte is read.
SLOW_READER = r"""
socat -d -u TCP-LISTEN:9000,rcvbuf=65536 - | {
  total=0
  while count=$(head -c 65536 | wc -c) && ((count)); do total=$((total + count)); sleep 0.2; done
  echo "received $total bytes"
}
exec sleep infinity
"""
PSQL_CALLS = 20


def namespaces(lab: Lab, name: str) -> Iterator[tuple[str, Namespace]]:
    programs.load(lab)
    for mode in (None, "strict"):
        title = mode or "unenrolled"
        with Namespace(lab, f"ambient-{name}-{title}", mode) as space:
            yield title, space


def expose(pod: Pod, port: int, target: int | None = None, name: str | None = None) -> str:
    """Creates a Service, by default of the pod's name. Returns its address once node1 sends its traffic to the pod."""
    def is_programmed() -> bool:
        if lab.has_kube_proxy:
            return endpoint in lab.cluster("enter", "node1", "sh", "-c", "nft list ruleset; iptables-save", check=False)
        # The agent's API lists an endpoint before the BPF map has it.
        slots = json.loads(lab.cluster("enter", "node1", lab.bin / "cilium-dbg", "bpf", "lb", "list", "-o", "json"))
        return any(endpoint in str(backends) for service, backends in slots.items() if service.startswith(f"{address}:{port}/TCP"))

    lab = pod.namespace.lab
    address = pod.namespace.expose(name or pod.name, pod.name, port, target)[0]
    endpoint = f"{pod.wait().addresses()[0]}:{target or port}"
    until(f"node1 knows the endpoint {endpoint}", is_programmed, 60, 0.5)
    return address


def hooks(lab: Lab, report: Report) -> None:
    """The kubelet publishes a pod's address only after its postStart hooks have returned."""
    idle = script("exec sleep infinity")
    hook: Json = {"postStart": {"exec": {"command": ["bash", "-ec", CALL_SERVICE, "hook"]}}}
    init = {"name": "init", "imagePullPolicy": "Never", **script(CALL_SERVICE, "init")}
    for title, space in namespaces(lab, "hooks"):
        server = space.start("server", "node2")
        expose(server, 80, WEB_PORT)
        pods = {
            "a postStart hook": space.start("hook", "node1", {**idle, "lifecycle": hook}, restartPolicy="Never"),
            "an init container": space.start("init", "node1", idle, initContainers=[init], restartPolicy="Never"),
        }
        for what, pod in pods.items():
            phase = poll(pod.phase, 60, 0.3, until="Pending".__ne__)
            served = any(f"served /{pod.name} to {address}:" in server.log() for address in pod.addresses())
            failures = pod.events("FailedPostStartHook")
            report.holds(f"{title}: {what} calls a Service, and its pod starts", phase == "Running" and served and not failures,
                         "; ".join([f"the pod is {phase}", f"the server saw {'its' if served else 'no'} request", *failures]))


def job(lab: Lab, report: Report) -> None:
    for title, space in namespaces(lab, "job"):
        sink = space.start("sink", "node2", script(SLOW_READER))
        expose(sink, 9000)
        template = {"spec": pod_object("upload", "node1", script(UPLOAD), restartPolicy="Never")["spec"]}
        lab.api("POST", f"/apis/batch/v1/namespaces/{space.name}/jobs",
                {"metadata": {"name": "upload"}, "spec": {"backoffLimit": 0, "template": template}})
        ended = lab.kubectl("-n", space.name, "wait", "--for=condition=Complete", "job/upload", "--timeout=90s", check=False)
        report.holds(f"{title}: a Job uploads to a slow reader and completes", ended, lab.kubectl("-n", space.name, "logs", "job/upload", check=False))
        lab.kubectl("-n", space.name, "delete", "job/upload")
        log = poll(sink.log, 60, 0.5, until=re.compile(r"received \d+").search).strip()
        report.holds(f"{title}: all {UPLOAD_BYTES} bytes arrive, with a clean end", log == f"received {UPLOAD_BYTES} bytes", log)


def failover(lab: Lab, report: Report) -> None:
    """libpq tries its next host only if connect() fails."""
    for title, space in namespaces(lab, "failover"):
        up = space.start("up", "node2", programs.server(programs.POSTGRES, 5432))
        down = space.start("down", "node2")
        client = space.start("client", "node1", script("exec sleep infinity"))
        space.expose("empty", "nothing", 5432)
        for pod in (down, up):
            expose(pod, 5432)
        client.wait()
        firsts = {"a pod with a closed port": down.addresses()[0], "a Service of that pod": "down", "a Service without endpoints": "empty"}
        for what, first in firsts.items():
            psql = f"psql -At 'host={first},up user=test dbname=postgres connect_timeout=5' -c 'select 6 * 7'"
            lines = client.run("bash", "-c", f"for _ in {{1..{PSQL_CALLS}}}; do {psql}; done")[1].splitlines()
            report.holds(f"{title}: psql goes on from {what} to its second host, {lines.count('42')} times of {PSQL_CALLS}",
                         lines.count("42") == PSQL_CALLS, "; ".join(sorted(set(lines) - {"42"})))
