"""EgressPolicies while the peer and the helper are replaced or killed."""

import contextlib
import itertools
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import transcript
from inpod import client, dns, outside
from inpod.check import Run, check, in_parallel
from inpod.checks.egress_rules import ROTATING_HOSTS, ROTATING_NAMES, add_api_server
from inpod.egress import Dial, Scene, dials, hosts, only, scene, targets
from inpod.node import Process
from inpod.outside import CLUSTER_DNS

CACHED = ("api.payments.example", "db.corp.example")
UNLISTED = ("unlisted.example", "unlisted.corp.example")
DOWN_SECONDS = 1
FORBIDDEN_INTERVAL = 0.02
# Each gets ten responses, which together are twice what the queue holds.
FAILED_LOOKUPS = 1000


class Load:
    """Looks up new addresses and connects to them, and keeps trying forbidden ones."""

    def __init__(self, made: Scene, forbidden: list[client.Target], interval: float) -> None:
        """An allowed call starts after each `interval`, even while earlier ones wait."""
        self.made = made
        self.interval = interval
        self.forbidden = forbidden
        self.problems: list[str] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        made, run = self.made, self.made.run
        netns = made.pod.netns
        done = threading.Event()
        self.problems = []
        allowed = dials(*(f"{name}." for name in ROTATING_NAMES))

        def connect(dial: Dial) -> None:
            # A datagram may be lost in a crash, so its client tries again every second.
            limit = 4 * run.timeout
            self.problems.append(dial.problem(netns, limit) if dial.protocol == "tcp" else dial.problem(netns, 1, attempts=round(limit)))

        def start_callers(*pools: ThreadPoolExecutor) -> None:
            for dial, pool in itertools.cycle(itertools.product(allowed, pools)):
                if done.wait(self.interval):
                    return
                pool.submit(connect, dial)

        def try_forbidden() -> None:
            for to in itertools.cycle(self.forbidden):
                if done.wait(FORBIDDEN_INTERVAL):
                    return
                client.call(netns, to, FORBIDDEN_INTERVAL)

        # dnsmasq serves at most 20 TCP connections at a time.
        with made.resolver.threads(64) as by_udp, made.outside.resolver(netns, CLUSTER_DNS[1], "use-vc").threads(8) as by_tcp:
            threads = [threading.Thread(target=start_callers, args=(by_udp, by_udp, by_udp, by_tcp)), threading.Thread(target=try_forbidden)]
            for thread in threads:
                thread.start()
            try:
                yield
            finally:
                done.set()
                for thread in threads:
                    thread.join()
                for pool in (by_udp, by_tcp):
                    pool.shutdown(wait=False, cancel_futures=True)

    def wait_for_more(self) -> None:
        enough = len(self.problems) + 16
        self.made.cluster.wait("more calls end", lambda: len(self.problems) < enough, 60)


def kill(*processes: Process) -> None:
    for process in processes:
        process.kill()
    time.sleep(DOWN_SECONDS)
    for process in processes:
        process.start()


def upgrade(made: Scene, peer: bool, helper: bool) -> None:
    """Starts the successors together, tells the old processes to stop together, and waits until they have exited."""
    cluster = made.cluster
    with ThreadPoolExecutor() as pool:
        old_peers = pool.submit(cluster.start_successors, *[made.node] * peer)
        olds = [cluster.replace_helper(made.node)] if helper else []
        for old in old_peers.result():
            old.signal(signal.SIGTERM)
            olds.append(old)
    for old in olds:
        made.stack.callback(old.kill)
    cluster.wait("the old processes exit", lambda: [old.log.stem for old in olds if old.running], 60)


def faults(made: Scene) -> dict[str, Callable[[], None]]:
    node = made.node
    return {
        "handed the peer over to a successor": lambda: upgrade(made, peer=True, helper=False),
        f"killed the peer for {DOWN_SECONDS} s": lambda: kill(node.peer),
        f"killed the helper for {DOWN_SECONDS} s": lambda: kill(node.helper),
        "replaced the helper": lambda: upgrade(made, peer=False, helper=True),
        "replaced the peer and the helper at once": lambda: upgrade(made, peer=True, helper=True),
        f"killed the peer again, for {DOWN_SECONDS} s": lambda: kill(node.peer),
    }


def wrong_denials(made: Scene, forbidden: list[client.Target]) -> list[str]:
    """A datagram that is sent again could hide one."""
    denied = {f"{line['kind']}://{line['dst']}" for line in made.access_log() if line["reason"] == "denied_egress"}
    return sorted(to for to in denied - set(map(str, forbidden)) if to.endswith((f":{outside.TCP}", f":{outside.UDP}")))[:8]


def restart_under_load(run: Run, interval: float, min_calls: int) -> None:
    """Goes through all faults, and repeats that until enough calls were made."""
    with scene(run) as made:
        node = made.node
        api_server = add_api_server(made)
        made.enforce(hosts(*CACHED, *ROTATING_HOSTS))
        cached = targets(made.resolver.addresses(*CACHED))
        forbidden = targets(made.resolver.addresses(*UNLISTED) + made.unnamed())
        held = [made.stack.enter_context(run.open(made.pod, to)) for to in only("tcp", cached)]
        load = Load(made, forbidden, interval)
        made.forget_arrivals()

        def verify() -> None:
            made.allowed("addresses that were looked up only at the start", cached)
            made.report("open connections go on", (it.call().error for it in held), len(held))
            run.equal("forbidden packets", made.arrived(forbidden), [])

        calls = 0
        while calls < min_calls and not run.failures:
            for name, fault in faults(made).items():
                with load.running():
                    load.wait_for_more()
                    fault()
                    run.broke(name)
                    load.wait_for_more()
                made.report("lookups of new addresses, and calls to them, succeed", load.problems, len(load.problems))
                calls += len(load.problems)
                verify()
        run.equal(f"denials of allowed addresses in the access log, after {calls:,} calls", wrong_denials(made, forbidden), [])

        node.peer.kill()
        node.helper.kill()
        run.broke("killed the peer and the helper")
        resolvers = [made.outside.resolver(made.pod.netns, server, options) for server in CLUSTER_DNS for options in ("", "use-vc")]
        unrecorded = [address for resolver in resolvers for address in resolver.addresses(*ROTATING_NAMES)]
        run.equal("addresses that the pod looks up meanwhile", len(unrecorded), 16)
        made.allowed("the API server", api_server)
        made.allowed("public addresses, for an unselected pod", targets(outside.PUBLIC.pair(0)), run.pods["vault/client"].netns)
        made.report("open connections go on", (it.call().error for it in held), len(held))
        in_parallel(lambda to: client.call(made.pod.netns, to, run.silence), forbidden)
        node.helper.start()
        node.peer.start()
        run.did("started both again")
        made.cluster.apply()
        made.wait_until_checked(made.pod)
        verify()
        made.allowed_by_name("new addresses", dials(*ROTATING_NAMES))
        failed = made.failures(only("tcp", targets(unrecorded)))
        rule = "an address that was looked up while both were down may be denied until its next lookup"
        transcript.line("allowed", transcript.finding(rule, f"{len(failed)} of {len(unrecorded)} were"))

        node.peer.kill()
        made.cluster.policies[-1] = made.policy(hosts(*ROTATING_HOSTS))
        made.cluster.publish()
        run.broke("killed the peer, and removed hosts from the policy")
        node.peer.start()
        run.eventually("the next peer ends the connections to them", lambda: [str(it.to) for it in held if not it.call().error], 10)


@check()
def egress_restarts(run: Run) -> None:
    """No lookup or allowed connection fails, and no forbidden packet leaves, while the peer and the helper are replaced or killed."""
    restart_under_load(run, interval=0.02, min_calls=1)


@check(short=False)
def egress_many_restarts(run: Run) -> None:
    """Of 10,000 lookups and their calls, none fails while the peer and the helper are replaced or killed again and again."""
    restart_under_load(run, interval=0.004, min_calls=10_000)


@check()
def egress_search_domains(run: Run) -> None:
    """Responses without an address, of which search domains cause many, do not crowd out others while the peer is down."""
    with scene(run) as made:
        made.enforce(hosts(*CACHED))
        made.node.peer.kill()
        run.broke("killed the peer")
        with made.resolver.threads(4) as pool:
            errors = [pool.submit(dns.look_up, f"missing-{number}", None) for number in range(FAILED_LOOKUPS)]
            run.equal("failed lookups", sum(isinstance(it.exception(), socket.gaierror) for it in errors), FAILED_LOOKUPS)
        cached = targets(made.resolver.addresses(*CACHED))
        made.node.peer.start()
        made.cluster.apply()
        made.wait_until_checked(made.pod)
        made.allowed("addresses that were looked up after the failed lookups", cached)
