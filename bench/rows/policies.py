"""Measures what route policies cost a request, and how exactly ten peers keep a shared rate limit."""

import asyncio
import contextlib
import dataclasses
import random
import statistics
import time
from collections import Counter
from collections.abc import Sequence

from rows import client, load, manifests, tokens, traffic
from rows.profile import Profile
from rows.proxies import Contender, Lab
from rows.sample import Sample
from rows.tokens import Token
from rows.traffic import Tally
from rows.workload import HOST, PORT, Address, Workload
from testkit import Failure, metrics
from testkit.peers import gateway_address
from testkit.polling import wait_until

GUARDED = f"guarded.{HOST}"
PEERS = 10
# Requests per second: the limit, and the load of all clients together.
LIMIT, OFFERED = 1000, 2000
# The seconds in which the load uses up the first burst, and those that are then measured.
SETTLING, MEASURED = 3, 10
# Requests per second on one connection.
CONNECTION_RATE = 20
CALLS = ("meshgate_peer_calls_total", 'topic="rate_limit"')


def check_refusals(lab: Lab, contender: Contender, host: str) -> None:
    """Fails unless the host responds with 401 to a missing token and to each invalid one."""
    invalid = {what: tokens.bearer(token) for what, token in tokens.invalid(lab.folder).items()}
    for what, headers in {"a request without a token": {}, **invalid}.items():
        status = client.status(contender.address, contender.workload.path, {"Host": host, **headers})
        if status != 401:
            raise Failure(f"{contender.name} responded to {what} with status {status} instead of 401")


def start_guarded(lab: Lab, stack: contextlib.ExitStack, workload: Workload, token: Token) -> Contender:
    """Starts a peer with a second route to the backend, which requires a JWT."""
    contender = lab.start_mesh(stack, 1, workload, [manifests.route("guarded", "backend", GUARDED), manifests.jwt_policy("guarded", token)])
    contender.wait_until_serving()
    check_refusals(lab, contender, GUARDED)
    return contender


def take_turns(lab: Lab, turns: dict[str, tuple[Contender, str]]) -> dict[str, Sample]:
    """CPU time per request of each contender, with its Lua for wrk, in random order. Every second turn reverses it."""
    tallies = {name: Tally() for name in turns}
    order = random.sample(list(turns), len(turns))
    for contender, _ in turns.values():
        load.warm_up(contender.address, contender.workload)
    for name in traffic.alternating(order, lab.options.turns):
        contender, setup = turns[name]
        tally = tallies[name]
        before = contender.cpu()
        turn = load.wrk(contender.address, contender.workload, lab.options.seconds, lab.folder, setup)
        tally.cpu += contender.cpu() - before
        tally.requests += turn.requests
        tally.seconds += turn.seconds
    return {name: traffic.cpu(tally) for name, tally in tallies.items()}


def without_policy(lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
    """A route without a policy: on a peer that has no policy at all, and beside a route that has one."""
    with lab.contenders(names, workload) as started, contextlib.ExitStack() as stack:
        beside = start_guarded(lab, stack, workload, tokens.issue(lab.folder))
        turns = {contender.name: (contender, "") for contender in started}
        return take_turns(lab, turns | {"beside": (beside, "")})


def cached_token(lab: Lab, names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
    """On one peer: a plain request, one whose token nothing checks, and one whose token a policy has seen before.

    HAProxy verifies the same token in every request.
    """
    token = tokens.issue(lab.folder)
    with contextlib.ExitStack() as stack:
        peer = start_guarded(lab, stack, workload, token)
        bearer = f'wrk.headers["Authorization"] = "Bearer {token.text}"\n'
        setups = {"meshgate": "", "unchecked": bearer, "jwt": f'{bearer}wrk.headers["Host"] = "{GUARDED}"\n'}
        turns = {name: (peer, setup) for name, setup in setups.items()}
        if "haproxy" in names:
            [haproxy] = stack.enter_context(lab.contenders(["haproxy"], dataclasses.replace(workload, token=token)))
            check_refusals(lab, haproxy, HOST)
            turns["haproxy"] = (haproxy, "")
        samples = take_turns(lab, turns)
        guarded = metrics.total(peer.metrics(), "meshgate_http_requests_total", 'route="bench/guarded"')
        if guarded < samples["jwt"].details["req/s"] / 2:
            raise Failure(f"only {guarded:.0f} requests took the route with the JWT policy")
        return samples


async def send(address: Address, path: str, start: float, seen: Counter[tuple[int, int]]) -> None:
    """Sends requests at a fixed rate on one connection, and counts the responses by second and status."""
    reader, writer = await asyncio.open_connection(*address)
    request = f"GET {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode()
    due = start + random.random() / CONNECTION_RATE
    while time.monotonic() < start + SETTLING + MEASURED:
        await asyncio.sleep(due - time.monotonic())
        due += 1 / CONNECTION_RATE
        writer.write(request)
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0]))
        seen[int(time.monotonic() - start), int(head.split()[1])] += 1
    writer.close()


async def offer(addresses: Sequence[Address], path: str) -> Counter[tuple[int, int]]:
    """Runs one connection to each address."""
    seen: Counter[tuple[int, int]] = Counter()
    start = time.monotonic()
    await asyncio.gather(*(send(address, path, start, seen) for address in addresses))
    return seen


@dataclasses.dataclass(frozen=True)
class SharedLimit:
    """Offers twice the limit to ten peers, and counts the 200 responses that the clients get in each second."""

    skewed: bool

    def __call__(self, lab: Lab, _names: Sequence[str], workload: Workload, _: Profile) -> dict[str, Sample]:
        with contextlib.ExitStack() as stack:
            limited = manifests.route_policy("all", rateLimits=[{"requests": LIMIT, "key": {"type": "Global"}}])
            mesh = lab.start_mesh(stack, PEERS, workload, [limited])
            addresses = [(gateway_address(number), PORT) for number in mesh.nodes]

            def total(metric: str, *labels: str) -> list[float]:
                return [metrics.total(mesh.metrics(index), metric, *labels) for index in range(PEERS)]

            borrowers: list[Address] = []

            def have_one_owner() -> bool:
                if not all(client.serves(address, workload) for address in addresses):
                    return False
                # Loans expire, so each peer but the owner calls for its next request.
                time.sleep(1.1)
                before = total(*CALLS)
                served = all(client.serves(address, workload) for address in addresses)
                borrowers[:] = [at for at, old, new in zip(addresses, before, total(*CALLS), strict=True) if new > old]
                return served and len(borrowers) == PEERS - 1

            wait_until("agree on an owner", have_one_owner, mesh.processes)
            connections = OFFERED // CONNECTION_RATE
            rest = addresses + [borrowers[0]] * (connections - PEERS)
            fallbacks, calls = sum(total("meshgate_rate_limit_fallbacks_total")), sum(total(*CALLS))
            seen = asyncio.run(offer(rest if self.skewed else addresses * (connections // PEERS), workload.path))
            fallbacks, calls = sum(total("meshgate_rate_limit_fallbacks_total")) - fallbacks, sum(total(*CALLS)) - calls
        seconds = range(SETTLING, SETTLING + MEASURED)
        admitted = [seen[second, 200] for second in seconds]
        offered = sum(seen[second, 200] + seen[second, 429] for second in seconds) / MEASURED
        if others := {status for _second, status in seen} - {200, 429}:
            raise Failure(f"some responses had status {sorted(others)}")
        if offered < 1.3 * LIMIT:
            raise Failure(f"the machine managed only {offered:.0f} requests a second, too few to test the limit")
        return {"meshgate": Sample(statistics.median(admitted), {
            "in the lowest second": min(admitted), "in the highest": max(admitted), "offered/s": offered,
            "calls/s": calls / (SETTLING + MEASURED), "fallbacks": fallbacks})}
