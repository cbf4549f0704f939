"""The scenario `egress` of `ambient`: strict pods under an EgressPolicy, with CoreDNS and a stand-in for the internet."""

import collections
import concurrent.futures
import itertools
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator

import outside as names
from dialing import Attempt, Result, dial, listed, parse
from mesh import SYSTEM, Lab, Report, until
from outside import LARGE_HOST, OPEN_PORT, RESOLVER, ROTATING_HOST, ZONE, Family, Outside, outside
from pods import LABEL, Json, Namespace, Pod, helper_pid, replace_daemonsets, wait_for_enrollment
from testkit import objects
from testkit.polling import poll, remaining

LOOKUPS = 10_000
LOOKUPS_WITH_ENROLLED_DNS = 1000
NEW_PODS = 6
NODE = "node1"
# A strict pod's connections wait while its gateway is down, so this must outlast a restart.
PATIENT = "timeout=100s"
SEARCH_DOMAIN = f"storage.{ZONE}"


def url(family: Family, host: str, *options: str, protocol: str = "tcp", port: int = OPEN_PORT) -> str:
    return f"{protocol}{family.version}://{f'[{host}]' if ':' in host else host}:{port}?{'&'.join(options or [PATIENT])}"


def allowed_attempts(family: Family, index: int) -> list[Attempt]:
    """A name without a final dot is first tried in each of the pod's search domains."""
    return [
        Attempt("a new address", url(family, f"{names.DIRECT.name(index)}.")),
        Attempt("a name in a search domain", url(family, names.SEARCHED.name(index).removesuffix(f".{SEARCH_DOMAIN}"))),
        Attempt("a CNAME", url(family, names.ALIASES.name(index))),
        Attempt("a lookup over TCP", url(family, f"{names.OVER_TCP.name(index)}.", PATIENT, "lookup=tcp")),
        Attempt("a rotating address", url(family, f"{ROTATING_HOST}.")),
        Attempt("UDP", url(family, f"{names.DATAGRAMS.name(index)}.", protocol="udp")),
    ]


def rarer_attempts(family: Family, index: int) -> list[Attempt]:
    unlisted = f"{names.UNLISTED.name(index)}."
    return [
        Attempt("a truncated response", url(family, f"{LARGE_HOST}.")),
        Attempt("a listed network", url(family, names.NAMELESS.address(family, index)), has_lookup=False),
        Attempt("an unlisted name", url(family, unlisted), "refused"),
        Attempt("an unlisted name by UDP", url(family, unlisted, "timeout=1s", protocol="udp"), "timeout"),
        Attempt("an unlisted port", url(family, f"{names.DIRECT.name(index)}.", port=80), "refused"),
        Attempt("a listed name from another resolver", url(family, f"{names.PRIVATE.name(index)}.", PATIENT, f"resolver={RESOLVER}"), "refused"),
        Attempt("a bare address", url(family, names.FORBIDDEN_NAMELESS.address(family, index)), "refused", has_lookup=False),
    ]


def rounds(world: Outside) -> Iterator[list[Attempt]]:
    for index, family in enumerate(itertools.cycle(world.families)):
        yield allowed_attempts(family, index) + (rarer_attempts(family, index) if index % 5 == 0 else [])


def count_lookups(attempts: Iterable[Attempt]) -> int:
    """Counts the lookups that an allowed connection follows."""
    return sum(attempt.has_lookup and attempt.expected == "connected" for attempt in attempts)


def surprises(results: Iterable[Result]) -> list[str]:
    return [str(result) for result in results if result.outcome != result.attempt.expected]


def apply_policy(space: Namespace, world: Outside) -> None:
    ports = [OPEN_PORT, f"{OPEN_PORT}/udp"]
    rules = [
        {"hosts": [ROTATING_HOST, f"*.{SEARCH_DOMAIN}"], "ports": ports},
        {"networks": [names.NAMELESS.network(family) for family in world.families], "ports": ports},
        {"networks": [f"{RESOLVER}/32"], "ports": ["53/udp"]},
    ]
    policy = objects.make(objects.MESHGATE_API, "EgressPolicy", "outside", spec={"podSelector": {}, "allow": rules})
    space.lab.api("POST", f"/apis/{objects.MESHGATE_API}/namespaces/{space.name}/egresspolicies", policy)


def start(space: Namespace, name: str, node: str, container: Json | None = None, **spec: object) -> Pod:
    return space.start(name, node, container, dnsConfig={"searches": [SEARCH_DOMAIN]}, **spec)


def check_load(report: Report, when: str, client: Pod, world: Outside, plan: Iterator[list[Attempt]], lookups: int,
               faults: Callable[[], None] = lambda: None) -> None:
    """Goes on until the faults are over and the client has made so many lookups for allowed connections."""
    def enough() -> Iterator[list[Attempt]]:
        count = 0
        while count < lookups or not faulting.done():
            attempts = next(plan)
            count += count_lookups(attempts)
            yield attempts

    world.take_arrivals()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        faulting = pool.submit(faults)
        results = dial(client, enough())
    arrivals = world.take_arrivals()
    by_kind: dict[str, list[Result]] = collections.defaultdict(list)
    for result in results:
        by_kind[result.attempt.kind].append(result)
    for kind, group in by_kind.items():
        wrong = surprises(group)
        report.holds(f"{when}: {kind}: {len(group) - len(wrong)} of {len(group)} attempts at {len({result.address for result in group})} addresses "
                     f"end as `{group[0].attempt.expected}`", not wrong, listed(wrong))
    connected = sum(result.outcome == "connected" for result in results)
    report.holds(f"{when}: the outside has seen {arrivals.allowed_connections} allowed connections and {arrivals.forbidden_packets} forbidden packets",
                 arrivals.allowed_connections > 0.99 * connected and not arrivals.forbidden_packets)
    print(f"      {count_lookups(result.attempt for result in results)} lookups were for allowed connections. The slowest lookup took "
          f"{max(result.lookup_seconds for result in results):.1f} s, and the slowest connection {max(result.connect_seconds for result in results):.1f} s")
    faulting.result()


def disrupt(lab: Lab) -> None:
    """Rolls out gateways and helpers, and then kills those of the client's node, one after the other."""
    def step(text: str) -> None:
        time.sleep(5)  # for traffic in between
        print(f"      {text}", flush=True)

    step("rolling out gateways and helpers")
    replace_daemonsets(lab)
    step("kill -9 of the gateway")
    gateway = lab.processes("gateway")[NODE]
    os.kill(gateway, signal.SIGKILL)
    until("the gateway is back", lambda: lab.processes("gateway").get(NODE, gateway) != gateway and lab.ready(NODE), 120, 0.5)
    step("kill -9 of the helper")
    helper = helper_pid(lab, NODE)
    os.kill(helper, signal.SIGKILL)
    until("the helper is back", lambda: helper_pid(lab, NODE) != helper, 120, 0.5)
    lab.kubectl("-n", SYSTEM, "rollout", "status", "daemonset/meshgate-helper", "--timeout=120s")
    step("both are back")


def check_new_pods(report: Report, world: Outside) -> None:
    """The pods are created right after their namespace and its policy, as by one `kubectl apply`."""
    lab = world.lab
    world.take_arrivals()
    with Namespace(lab, "ambient-egress-new", "strict") as space:
        apply_policy(space, world)
        plans = {}
        for index, node in zip(range(NEW_PODS), itertools.cycle(lab.nodes)):
            family = world.families[index // 2 % len(world.families)]
            allowed = allowed_attempts(family, index)[0]
            forbidden = rarer_attempts(family, index)[-1]
            attempts = [forbidden, allowed] if index < NEW_PODS / 2 else [allowed, forbidden]
            start(space, f"new-{index}", node, {"args": ["dial", *(attempt.url for attempt in attempts)]}, restartPolicy="Never")
            plans[f"new-{index}"] = attempts
        for name, attempts in plans.items():
            pod = Pod(space, name)
            phase = poll(pod.phase, 180, 0.5, until=lambda phase: phase in ("Succeeded", "Failed"))
            results = parse(pod.log(), attempts) if phase == "Succeeded" else []
            report.holds(f"a new pod's first connection, to {attempts[0].kind}, is {attempts[0].expected}, and its second is {attempts[1].expected}",
                         len(results) == len(attempts) and not surprises(results), f"the pod is {phase}{listed(surprises(results))}")
    packets = world.take_arrivals().forbidden_packets
    report.holds(f"the outside has seen {packets} forbidden packets of new pods", not packets)


def check_enrolled_dns(report: Report, client: Pod, world: Outside, plan: Iterator[list[Attempt]]) -> None:
    """The client's gateway then relays its lookups."""
    lab = world.lab
    selection = ("-n", "kube-system", "--selector", "k8s-app=kube-dns")
    servers = [Pod(Namespace(lab, "kube-system"), name.removeprefix("pod/")) for name in lab.kubectl("get", "pods", *selection, "-o", "name").split()]
    lab.kubectl("label", "pods", *selection, "--overwrite", f"{LABEL}=permissive")
    try:
        wait_for_enrollment(*servers)
        check_load(report, "CoreDNS is enrolled", client, world, plan, LOOKUPS_WITH_ENROLLED_DNS)
    finally:
        lab.kubectl("label", "pods", *selection, f"{LABEL}-")
    until("CoreDNS has left the mesh", lambda: not any(server.has_rules() for server in servers), 60, 0.5)


def egress(lab: Lab, report: Report) -> None:
    if not shutil.which("dnsmasq") or not shutil.which("dig"):
        sys.exit("missing; install with: apt-get install --no-install-recommends dnsmasq-base bind9-dnsutils")
    with outside(lab) as world, Namespace(lab, "ambient-egress", "strict") as space:
        client = start(space, "client", NODE).wait()
        wait_for_enrollment(client)
        # These use the last hosts, so that the addresses of the first ones are still new to the pod afterward.
        sample = [attempt for family in world.families for attempt in allowed_attempts(family, -1) + rarer_attempts(family, -1)]
        failed = [str(result) for result in dial(client, [sample]) if result.outcome != "connected"]
        report.holds("without a policy, every kind of attempt connects, and the outside counts the forbidden ones",
                     not failed and world.take_arrivals().forbidden_packets > 0, listed(failed))
        apply_policy(space, world)
        wrong = remaining(lambda: surprises(dial(client, [sample])), 30, 1)
        report.holds("the policy takes effect for a running pod", not wrong, listed(wrong))
        if wrong:
            return
        check_new_pods(report, world)
        plan = rounds(world)
        check_load(report, "a rollout and crashes", client, world, plan, LOOKUPS, lambda: disrupt(lab))
        check_enrolled_dns(report, client, world, plan)
    lab.settled()
