"""What an implicit route leaves unchanged in HTTP heads, and that nothing unchanged gets around a policy."""

import contextlib
import dataclasses
import socket
import socketserver
import threading
from collections.abc import Iterator

from inpod import client
from inpod.check import Run, check
from inpod.checks import versions
from inpod.checks.implicit_routes import HTTP, WEBSOCKET, publish
from inpod.client import Target
from inpod.pod import Pod
from testkit.objects import MESHGATE_API, Object, make

# The pods' own application does not listen on this port.
MIRROR = WEBSOCKET
CONNECTION = ["x-forwarded-proto: https", "x-forwarded-for: 198.51.100.7", "x-real-ip: 198.51.100.7", "forwarded: proto=https"]
OTHER_PROXY = ["x-forwarded-user: ann", "x_forwarded_user: ann", "x-forwarded-prefix: /admin", "proxy-authorization: Basic eDp5"]
RESERVED = ["x-meshgate-via: a", "x_meshgate_via: a", "client-cert: :YQ==:", "client_cert: :YQ==:", "ssl-client-verify: SUCCESS",
            "ssl_client_verify: SUCCESS", "x-forwarded-client-cert: a", "transfer_encoding: chunked", "content_length: 1"]
OWN = ["api_key: 7"]
ALL_HEADERS = CONNECTION + OTHER_PROXY + RESERVED + OWN
MANY = [f"X-Step-{number}: 1" for number in range(120)]
CHALLENGE = "proxy-authenticate: Basic"
# Some backend reads each as /admin.
DISGUISED = ["/public/../admin", "/public/%2e%2E/admin", "/public/..%2Fadmin", "/public/..;/admin", "/public/..\\admin", "/../admin",
             "/./admin", "/public/%/../../admin", "/public/%u002e%u002e/admin", "/admin%00"]
AMBIGUOUS = [["content-length: 1", "transfer-encoding: chunked"], ["content-length: 0", "content-length: 1"], ["content-length: +0"],
             ["transfer-encoding : chunked"], ["a: b\nc: d"], ["connection: content-length"], ["host: other"]]
ADMIN = [{"type": "PathPrefix", "value": "/admin"}]
PUBLIC = [{"type": "PathPrefix", "value": "/public"}]


class Mirror(socketserver.StreamRequestHandler):
    """Responds with the head of the request. For a path that ends with `/endless`, the response stays open instead."""

    def handle(self) -> None:
        lines = list(iter(lambda: self.rfile.readline().decode().strip(), ""))
        body = "\n".join(lines)
        with contextlib.suppress(OSError):
            if "/endless " in body:
                self.wfile.write(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\n\n\r\n")
                self.rfile.read()
                return
            more = [*MANY, CHALLENGE] if " /many " in body else []
            self.wfile.write("\r\n".join(["HTTP/1.1 200 OK", "x-MIRROR: 1", *more, "connection: close", f"content-length: {len(body)}", "", body]).encode())


class MirrorServer(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


@contextlib.contextmanager
def mirroring(run: Run, pod: Pod) -> Iterator[None]:
    with pod.netns.entered():
        listener = MirrorServer(("", MIRROR.port), Mirror)
    with listener:
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        try:
            publish(run, [pod])
            run.did(f"made {pod} the endpoint of an implicit route")
            yield
        finally:
            listener.shutdown()


@dataclasses.dataclass
class Response:
    status: int
    headers: list[str]
    # The target and the headers that the pod got.
    target: str
    received: list[str]


@dataclasses.dataclass
class Caller:
    run: Run
    pod: Pod
    to: Target

    def send(self, target: str, *headers: str, host: str = "api") -> socket.socket:
        stream = client.connect(self.pod.netns, self.to, 4 * self.run.timeout)
        stream.sendall("\r\n".join([f"GET {target} HTTP/1.1", f"host: {host}", *headers, "connection: close", "", ""]).encode())
        return stream

    def get(self, target: str, *headers: str, host: str = "api") -> Response:
        with self.send(target, *headers, host=host) as stream, stream.makefile("rb") as reader:
            head, _, body = reader.read().decode().partition("\r\n\r\n")
        line, *received = body.split("\n")
        return Response(int(head.split()[1]), head.split("\r\n")[1:], line.removeprefix("GET ").removesuffix(" HTTP/1.1"), received)

    def await_status(self, target: str, status: int) -> None:
        self.run.eventually(f"{target} gets {status}", lambda: self.get(target).status != status)

    def must_keep_targets(self) -> None:
        targets = [*DISGUISED, "/bucket/a%2F..%2Fb", "/100%?q=%", "/%7e/../é"]
        self.run.equal("changed targets", [target for target in targets if self.get(target).target != target], [])

    def must_pass_only(self, kept: list[str]) -> None:
        self.run.equal("lost or extra headers", sorted({*self.get("/public", *ALL_HEADERS).received} ^ {"host: api", *kept}), [])
        # Alone, most of the headers can take the short path.
        passed = [line for line in ALL_HEADERS if line.capitalize() in self.get("/public", line.capitalize()).received]
        self.run.equal("the headers that pass alone", passed, kept)

    def must_keep_lines(self) -> None:
        """Only the short path keeps the order of these lines."""
        lines = ["X-Step: 1", "x-Forwarded-FOR: 198.51.100.7", "x-step: 2"]
        response = self.get("/public", *lines)
        self.run.equal("the lines at the pod", response.received, ["host: api", *lines])
        names = [line.partition(":")[0] for line in response.headers if not line.lower().startswith("x-meshgate-")]
        self.run.equal("the names at the client", names, ["x-MIRROR", "content-length", "Connection"])

    def must_not_reach_admin(self) -> None:
        self.run.equal("the status of /public", self.get("/public").status, 200)
        self.run.equal("disguised paths that are not refused", [path for path in DISGUISED if self.get(path).status not in (400, 403)], [])


def policy(action: str, namespace: str = "vault", **attributes: object) -> Object:
    rule: Object = {"httpAttributes": attributes, "networkAttributes": {"ports": [MIRROR.port]}}
    spec = {"action": action, "targetRefs": [{"kind": "Pod", "selector": {}}], "rules": [rule]}
    return make(MESHGATE_API, "AuthorizationPolicy", f"{namespace}/requests", spec=spec)


@check()
def implicit_heads(run: Run) -> None:
    """Without a policy, an implicit route changes no head, but framing is strict and no client can state a certificate."""
    caller = Caller(run, run.pods["open/client"], MIRROR)
    for pod in (run.pods["vault/near"], run.pods["vault/far"]):
        with mirroring(run, pod):
            caller.must_keep_targets()
            caller.must_keep_lines()
            caller.must_pass_only(CONNECTION + OTHER_PROXY + OWN)
            run.equal("a host that is no name", caller.get("/", host="shop%2Fapi:http").received, ["host: shop%2Fapi:http"])
            run.equal("lost among many request headers", len({*MANY} - {*caller.get("/", *MANY).received}), 0)
            run.equal("lost among many response headers", len({*MANY, CHALLENGE} - {*caller.get("/many").headers}), 0)
            run.equal("the status of over 1,000 headers", caller.get("/", *MANY * 9).status, 431)
            run.equal("ambiguous heads without a 400", [lines for lines in AMBIGUOUS if caller.get("/", *lines).status != 400], [])


@check()
def implicit_policies(run: Run) -> None:
    """An implicit route sanitizes what an AuthorizationPolicy or a restricted route depends on."""
    caller = Caller(run, run.pods["open/client"], MIRROR)
    for pod in (run.pods["vault/near"], run.pods["vault/far"]):
        with mirroring(run, pod):
            for rule in (policy("ALLOW", paths=PUBLIC), policy("DENY", paths=ADMIN)):
                publish(run, [pod], rule)
                run.did(f"closed /admin with {rule['spec']['action']}")
                caller.must_not_reach_admin()
                caller.must_pass_only(CONNECTION + OWN)
            publish(run, [pod], policy("DENY", headers=[{"name": "x-debug", "present": True}]))
            run.did("denied the header x-debug")
            run.equal("the status with x_debug", caller.get("/", "x_debug: 1").status, 403)
            run.equal("the target for /a/../b%2F..%2Fc", caller.get("/a/../b%2F..%2Fc").target, "/b%2F..%2Fc")
            for name, value, status in (("user", "ann", 403), ("proto", "https", 403), ("for", caller.pod.address(4), 200)):
                publish(run, [pod], policy("ALLOW", headers=[{"name": f"x-forwarded-{name}", "value": value}]))
                run.equal(f"forged headers, if x-forwarded-{name} must be {value}", caller.get("/", *ALL_HEADERS).status, status)
        spec = {"targetRefs": [{"kind": "HTTPRoute", "name": pod.name}], "addresses": {"allow": ["198.51.100.7"]},
                "exemptions": [{"paths": PUBLIC}]}
        publish(run, [pod], make(MESHGATE_API, "RoutePolicy", pod.key, spec=spec))
        run.did("restricted another Service of the pod to one address, except for /public")
        restricted = Caller(run, caller.pod, HTTP)
        restricted.must_not_reach_admin()
        run.equal("the status with that address in headers", restricted.get("/admin", *CONNECTION).status, 403)


@check()
def implicit_audit(run: Run) -> None:
    """A policy in audit mode changes no request, and reports those that it would deny."""
    caller = Caller(run, run.pods["open/client"], MIRROR)
    pod = run.pods["vault/far"]
    requests = [["/public"], ["/a/../public"], ["/public/../admin"], ["/public", *CONNECTION], ["/", "cookie: c=3", "cookie: d=4"]]
    rules = [policy("ALLOW", paths=PUBLIC), policy("DENY", paths=ADMIN), policy("DENY", headers=[{"name": "cookie", "value": "c=3; d=4"}])]
    rules += [policy("ALLOW", headers=[{"name": "x-forwarded-for", "value": value}]) for value in (caller.pod.address(4), "198.51.100.7")]

    def is_reported(request: list[str]) -> bool:
        before = caller.pod.node.metric("meshgate_workload_audit_denials_total")
        caller.get(*request)
        return caller.pod.node.metric("meshgate_workload_audit_denials_total") > before

    with mirroring(run, pod):
        for rule in rules:
            publish(run, [pod], rule)
            denied = [caller.get(*request).status == 403 for request in requests]
            rule["metadata"]["annotations"] = {"meshgate.dev/audit": "true"}
            publish(run, [pod], rule)
            run.equal("which requests are reported", [*map(is_reported, requests)], denied)
            caller.must_keep_targets()


def has_ended(stream: socket.socket) -> bool:
    try:
        while stream.recv(4096):
            pass
    except OSError as error:
        return isinstance(error, ConnectionError)
    return True


@check()
def implicit_revocation(run: Run) -> None:
    """A new policy ends the open requests whose unchanged path or header would deceive it."""
    caller = Caller(run, run.pods["open/client"], MIRROR)
    user = [{"name": "x-forwarded-user", "value": "ann"}]
    # Headers are saved for later checks only while some policy reads headers.
    unrelated = policy("DENY", "open", headers=user)
    for pod in (run.pods["vault/near"], run.pods["vault/far"]):
        with mirroring(run, pod):
            for rule in (policy("ALLOW", paths=PUBLIC), policy("DENY", paths=ADMIN), policy("ALLOW", headers=user)):
                publish(run, [pod], unrelated)
                with caller.send("/public/../admin/endless", *OTHER_PROXY) as stream:
                    run.equal("the status without a policy", client.read_line(stream).split()[1], "200")
                    publish(run, [pod], unrelated, rule)
                    run.must("the response ends", has_ended(stream), rule["spec"]["rules"])


def call_from_stale_node(run: Run) -> None:
    caller = Caller(run, run.pods["open/far"], MIRROR)
    pod = run.pods["vault/near"]
    with mirroring(run, pod):
        caller.must_keep_targets()
        with run.cluster.cut("meta l4proto tcp"):
            run.broke("blocked replication to the client's node, and denied /admin")
            run.cluster.policies.append(policy("DENY", paths=ADMIN))
            run.cluster.publish()
            caller.await_status("/admin", 403)
            caller.must_not_reach_admin()
            run.equal("the status of a path that an informed sender would normalize", caller.get("/./public").status, 403)
            requests = [OTHER_PROXY, *([line] for line in OTHER_PROXY)]
            received = [line for lines in requests for line in caller.get("/public", *lines).received]
            run.equal("headers that an informed sender would remove", sorted({*received} & {*OTHER_PROXY}), [])
            for forged in ("x-forwarded-user: ann", "x-forwarded-proto: https"):
                name, value = forged.split(": ")
                rule = policy("ALLOW", headers=[{"name": name, "value": value}])
                rule["spec"]["rules"].append({"httpAttributes": {"paths": [{"value": f"/admin/{name}"}]}})
                run.cluster.policies[-1] = rule
                run.cluster.publish()
                caller.await_status(f"/admin/{name}", 200)
                run.equal(f"the status with a forged {name}", caller.get("/", forged).status, 403)
            run.cluster.policies[-1] = policy("DENY", paths=PUBLIC, headers=[{"name": "x-forwarded-for", "value": caller.pod.address(4)}])
            run.cluster.publish()
            caller.await_status("/", 200)
            run.equal("the status of a denied client that states another address", caller.get("/public", *CONNECTION).status, 403)


@check()
def implicit_stale_sender(run: Run) -> None:
    """The pod's node refuses disguised paths and forged proxy headers while the client's node lacks the policy."""
    call_from_stale_node(run)


@check(short=False)
def implicit_old_receiver(run: Run) -> None:
    """A peer of 0.3.0 passes on the unchanged paths from a new peer, and refuses them under a policy."""
    cluster = run.cluster
    old = versions.old_program(cluster)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(versions.install, cluster, cluster.files.program)
        versions.replace(cluster, cleanup, "peer", cluster.nodes[0], old)
        run.did("rolled back the peer of the pod's node")
        call_from_stale_node(run)
