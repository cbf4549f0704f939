"""Runs each sequence through meshgate and through nginx, each with servers of its own, and compares which requests move."""

import collections
import concurrent.futures
import contextlib
import http.client
import http.server
import itertools
import threading
import time
from pathlib import Path

from standby.mesh import SECONDS, Mesh, nft
from standby.sequences import Behavior, Difference, Result, Sequence, Step, broken_promise, explain, generate
from testkit import Failure, objects, polling
from testkit.objects import Object
from testkit.peers import node_name
from testkit.process import Process

# The sequences that run at the same time.
BATCH = 40
FIRST_NODE = 21
NGINX = "127.30.0.1:8080"
SERVER_PORT = 9000
# nginx keeps its defaults, except that it gets meshgate's connect timeout instead of 60 s.
NGINX_CONFIG = """
daemon off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    proxy_connect_timeout 2s;
    {upstreams}
    server {{
        listen {address};
        {locations}
    }}
}}
"""


class Servers(http.server.ThreadingHTTPServer):
    """All servers, told apart by the address that was dialled. nftables refuses and drops connections for them."""

    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("0.0.0.0", SERVER_PORT), Handler)
        self.behaviors: dict[str, Behavior] = {}
        # The addresses that have read each request, by its path.
        self.receivers: dict[str, list[str]] = collections.defaultdict(list)
        nft("add table ip servers", "add chain ip servers input { type filter hook input priority 0; }",
            *(f"add set ip servers {name} {{ type ipv4_addr; }}" for name in ("REFUSE", "SILENT")),
            "add rule ip servers input tcp flags syn ip daddr @REFUSE reject with tcp reset",
            "add rule ip servers input tcp flags syn ip daddr @SILENT drop")

    def server_bind(self) -> None:
        """Unlike that of the base class, it looks up no name."""
        self.socket.bind(self.server_address)

    def set(self, behaviors: dict[str, Behavior]) -> None:
        changes = [("delete", self.behaviors.get(address, Behavior.OK), address) for address in behaviors]
        changes += [("add", behavior, address) for address, behavior in behaviors.items()]
        if commands := [f"{verb} element ip servers {one.name} {{ {address} }}" for verb, one, address in changes if not one.accepts]:
            nft(*commands)
        self.behaviors.update(behaviors)


class Handler(http.server.BaseHTTPRequestHandler):
    """It closes each connection, so that every request meets the server's current behavior."""

    server: Servers

    def respond(self) -> None:
        address = self.connection.getsockname()[0]
        behavior = self.server.behaviors[address]
        self.server.receivers[self.path].append(address)
        self.rfile.read(int(self.headers.get("content-length", 0)))
        if behavior is not Behavior.BREAK:
            status, length = (200, 100) if behavior is Behavior.CUT else (behavior.value, 2)
            self.wfile.write(f"HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: {length}\r\n\r\nok".encode())

    do_GET = do_POST = respond


def addresses(proxy: str, sequence: Sequence) -> list[str]:
    """Those of a sequence's servers. They differ between the sequences of a batch."""
    numbers = [FIRST_NODE + is_remote if proxy == "meshgate" else 30 for is_remote in sequence.is_remote]
    return [f"127.{number}.{100 + sequence.seed % BATCH}.{index + 1}" for index, number in enumerate(numbers)]


def manifests(sequence: Sequence) -> list[Object]:
    name = f"s{sequence.seed}"
    places = zip(addresses("meshgate", sequence), sequence.is_remote, strict=True)
    *primary, standby = (objects.endpoint(address, node_name(FIRST_NODE + is_remote)) for address, is_remote in places)
    ports: list[Object] = [{"name": "http", "port": SERVER_PORT}]
    found = []
    for key, endpoints in (f"shop/{name}", primary), (f"shop/{name}-standby", [standby]):
        found += [objects.make("v1", "Service", key, spec={"ports": ports}), objects.endpoint_slice(key, ports, endpoints)]
    backends = [{"name": name, "port": SERVER_PORT}, {"name": f"{name}-standby", "port": SERVER_PORT, "weight": 0}]
    policy = {"targetRefs": [{"kind": "HTTPRoute", "name": name}], "backend": {"standby": [{"name": f"{name}-standby"}]}}
    return [*found, objects.route(f"shop/{name}", "web", [objects.with_prefix(f"/{name}", {"backendRefs": backends})]),
            objects.make(objects.MESHGATE_API, "RoutePolicy", f"shop/{name}", spec=policy)]


def nginx_config(batch: list[Sequence]) -> str:
    upstreams = []
    for sequence in batch:
        *primary, standby = (f"server {address}:{SERVER_PORT}" for address in addresses("nginx", sequence))
        upstreams.append(f"upstream s{sequence.seed} {{ {'; '.join(primary)}; {standby} backup; }}")
    locations = [f"location /s{sequence.seed}/ {{ proxy_pass http://s{sequence.seed}; }}" for sequence in batch]
    return NGINX_CONFIG.format(address=NGINX, upstreams="\n".join(upstreams), locations="\n".join(locations))


def send(address: str, path: str, step: Step) -> int | None:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=SECONDS)) as connection:
        try:
            connection.request(step.method, path, bytes(step.body_bytes) if step.method == "POST" else None)
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException):
            return None
        return response.status


def play(servers: Servers, proxy: str, address: str, sequence: Sequence) -> list[Result]:
    own = addresses(proxy, sequence)
    results = []
    for index, step in enumerate(sequence.steps):
        time.sleep(step.pause)
        servers.set(dict(zip(own, step.servers, strict=True)))
        path = f"/s{sequence.seed}/{proxy}/{index}"
        began = time.monotonic()
        status = send(address, path, step)
        results.append(Result(step, began, time.monotonic(), status, tuple(map(own.index, servers.receivers[path]))))
    return results


def run_batch(mesh: Mesh, servers: Servers, batch: list[Sequence]) -> list[tuple[list[Result], list[Result]]]:
    """The results of nginx and of meshgate, for each sequence."""
    mesh.apply("sequences.json", [objects.gateway("shop/web", [objects.listener("http", 8080)]), *itertools.chain(*map(manifests, batch))])
    proxies = {"nginx": NGINX, "meshgate": mesh.listeners("web")[0]}
    config = mesh.folder.path / "nginx.conf"
    config.write_text(nginx_config(batch))
    with Process(["nginx", "-p", config.parent, "-e", "stderr", "-c", config], config.with_suffix(".log")) as nginx:
        polling.wait_until("listen", lambda: send(NGINX, "/", Step(0, "GET", 0, ())), [nginx], SECONDS)
        with concurrent.futures.ThreadPoolExecutor(2 * BATCH) as pool:
            running = [[pool.submit(play, servers, proxy, address, sequence) for proxy, address in proxies.items()] for sequence in batch]
        nginx.terminate()
    return [(first.result(), second.result()) for first, second in running]


def compare(sequence: Sequence, nginx: list[Result], meshgate: list[Result], counts: collections.Counter[str]) -> list[str]:
    """Counts each step by its outcome, and returns the problems."""
    problems = []
    for index, (theirs, ours) in enumerate(zip(nginx, meshgate, strict=True)):
        problem = broken_promise(ours)
        if theirs.has_moved == ours.has_moved:
            counts["both have moved it" if ours.has_moved else "neither has moved it"] += 1
        elif difference := explain(nginx[:index + 1], meshgate[:index + 1]):
            counts[f"intended: {difference.value}"] += 1
        else:
            problem = problem or f"only {'meshgate' if ours.has_moved else 'nginx'} has moved it"
        if problem:
            lines = [f"  {one.step}: nginx {one.status} from {one.receivers}, meshgate {two.status} from {two.receivers}"
                     for one, two in zip(nginx[:index + 1], meshgate, strict=False)]
            problems.append("\n".join([f"seed {sequence.seed}, behind the tunnel {sequence.is_remote}: {problem}", *lines]))
    return problems


def run(root: Path, seeds: range) -> None:
    counts = collections.Counter({f"intended: {difference.value}": 0 for difference in Difference})
    problems = []
    with contextlib.ExitStack() as stack:
        mesh = Mesh(root, "reference", FIRST_NODE, stack)
        servers = stack.enter_context(Servers())
        threading.Thread(target=servers.serve_forever, daemon=True).start()
        stack.callback(servers.shutdown)
        mesh.wait_until_ready()
        for start in range(0, len(seeds), BATCH):
            batch = [*map(generate, seeds[start:start + BATCH])]
            for sequence, results in zip(batch, run_batch(mesh, servers, batch), strict=True):
                problems += compare(sequence, *results, counts)
        mesh.check_peers()
    for outcome, count in counts.most_common():
        print(f"{count:10}  {outcome}")
    if problems:
        raise Failure("\n".join([f"{len(problems)} requests; replay one with --only nginx --seed SEED --sequences 1", *problems[:10]]))
