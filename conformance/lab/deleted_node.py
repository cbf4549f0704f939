"""The scenario `deleted` of conformance/nodes."""

import json
import os
import pathlib
import signal
import socket
import ssl
import tempfile
import time

from mesh import MERGE, SYSTEM, Lab, Report, Site, until
from testkit.peers import SYNC_PORT

NODE = "node2"
NODE_PATH = f"/api/v1/nodes/{NODE}"
IDENTITY = "/run/meshgate/identity.json"
RECONCILERS = "app.kubernetes.io/name=meshgate-reconciler"


class Credentials:
    """A copy of the node's current certificate and key."""

    def __init__(self, lab: Lab) -> None:
        identity = json.loads(lab.cluster("enter", NODE, "cat", IDENTITY))
        self.certificate = identity["certificate"]
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        self.tls.load_verify_locations(cadata=identity["roots"])
        self.tls.set_alpn_protocols(["meshgate-sync/1"])
        with tempfile.TemporaryDirectory(prefix="meshgate-") as folder:
            file = pathlib.Path(folder, "node.pem")
            file.write_text(identity["certificate"] + identity["key"])
            self.tls.load_cert_chain(file)

    def connect(self, address: str) -> ssl.SSLSocket:
        return self.tls.wrap_socket(socket.create_connection((address, SYNC_PORT), 10))

    def is_accepted(self, address: str) -> bool:
        """Whether the replication server sends its HTTP/2 settings, and not a TLS alert."""
        with self.connect(address) as connection:
            try:
                return bool(connection.recv(1))
            except (ssl.SSLError, ConnectionResetError):
                return False


def ends_within(connection: ssl.SSLSocket, seconds: float) -> bool:
    connection.settimeout(seconds)
    try:
        while connection.recv(4096):
            pass
    except OSError as error:
        return not isinstance(error, TimeoutError)
    return True


def register_again(lab: Lab) -> None:
    lab.cluster("stop", NODE, "kubelet")
    lab.cluster("start", NODE, "kubelet")


def under_a_live_gateway(lab: Lab, report: Report, old: Credentials, site: Site) -> None:
    other = lab.nodes["node1"]
    process = lab.processes("gateway")[NODE]
    with old.connect(other) as connection:
        lab.api("PATCH", NODE_PATH, {"metadata": {"finalizers": ["meshgate-lab.test/drain"]}}, MERGE)
        lab.api("DELETE", NODE_PATH)
        report.holds("a Node that a finalizer holds for its drain keeps its access", not ends_within(connection, 4) and old.is_accepted(other))
        lab.api("PATCH", NODE_PATH, {"metadata": {"finalizers": None}}, MERGE)
        deleted_at = time.monotonic()
        has_ended = ends_within(connection, 30)
        report.holds(f"its open connection ends {time.monotonic() - deleted_at:.1f} s after it is gone", has_ended)
    report.holds("its certificate is refused", not old.is_accepted(other))
    report.holds("the other gateway fails no request to a Service with pods on both nodes", all(site.answers("node1") for _ in range(20)))
    until("the removed gateway serves its own pods", lambda: all(site.answers(NODE) for _ in range(20)), 20)
    register_again(lab)
    until("the gateway has joined again", lambda: Credentials(lab).certificate != old.certificate, 120, 1)
    report.holds("the same process joins for the new Node", Credentials(lab).is_accepted(other) and lab.processes("gateway")[NODE] == process)

    def is_serving() -> bool:
        peers = json.loads(lab.cluster("enter", "node1", "meshctl", "--server", "127.0.0.1:15000", "peers", "-o", "json", check=False))["peers"]
        return any(peer["node"] == NODE and peer["state"] != "unreachable" for peer in peers)

    until("the others see it alive", is_serving, 60, 1)


def without_reconcilers(lab: Lab, report: Report, first: Credentials) -> None:
    second = Credentials(lab)
    lab.kubectl("-n", SYSTEM, "scale", "deployment/meshgate-reconciler", "--replicas=0")
    until("the reconcilers have ended", lambda: not lab.processes("reconciler"), 60, 0.5)
    lab.api("DELETE", NODE_PATH)
    lab.cluster("enter", NODE, "rm", IDENTITY)
    os.kill(lab.processes("gateway")[NODE], signal.SIGKILL)
    lab.kubectl("-n", SYSTEM, "scale", "deployment/meshgate-reconciler", "--replicas=2")
    refusal = f"the Node {NODE} does not exist"
    until("its join is refused", lambda: refusal in lab.kubectl("-n", SYSTEM, "logs", "-l", RECONCILERS, "--tail=50", check=False), 60, 1)
    until("a deletion without reconcilers is noticed", lambda: not second.is_accepted(lab.nodes["node1"]), 60, 0.5)
    register_again(lab)
    until("the node is ready again", lambda: lab.ready(NODE), 120, 1)
    lab.settled()
    third = Credentials(lab)
    reconcilers = lab.kubectl("-n", SYSTEM, "get", "pods", "-l", RECONCILERS, "--field-selector=status.phase=Running",
                              "-o", "jsonpath={.items[*].status.podIP}").split()
    for address in (lab.nodes["node1"], *reconcilers):
        accepted = [credentials.is_accepted(address) for credentials in (first, second, third)]
        report.holds(f"after a deletion without reconcilers, {address} accepts only the newest Node", accepted == [False, False, True], str(accepted))


def api_outage(lab: Lab, report: Report) -> None:
    record = f"/api/v1/namespaces/{SYSTEM}/configmaps/meshgate-nodes"
    before = lab.api("GET", record)["data"]
    lab.cluster("stop", "control", "kube-apiserver", "KILL")
    time.sleep(5)
    lab.cluster("start", "control", "kube-apiserver")
    until("the API server responds", lab.answers, 90, 0.5)
    until("a leader has read the cluster", lambda: lab.run("meshctl", "wait", check=False), 90, 1)
    time.sleep(3)
    report.holds("an outage of the API server removes no node",
                 lab.api("GET", record)["data"] == before and Credentials(lab).is_accepted(lab.nodes["node1"]))


def deleted(lab: Lab, report: Report) -> None:
    first = Credentials(lab)
    site = Site(lab, "nodes-deleted")
    try:
        under_a_live_gateway(lab, report, first, site)
        site.edit()
        site.live()
    finally:
        site.remove()
    without_reconcilers(lab, report, first)
    api_outage(lab, report)
