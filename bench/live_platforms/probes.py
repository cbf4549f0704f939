"""Chooses the requests for a host."""

import ipaddress
import itertools
import re
from collections.abc import Iterator
from dataclasses import replace

from diff_mutations.configuration import Request

from live_platforms.inputs import Platform, annotation
from testkit.objects import Object

CLIENTS = ipaddress.ip_network("127.64.0.0/16")
# The client that a proxy reports.
FAR_CLIENT = "192.0.2.7"
UNITS = {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30}
DEFAULT_BODY_LIMIT = 1 << 20
# What is declared where nothing limits a body.
HUGE_BODY = 1 << 40
QUERY = "?a=1&b=x%2Fy+z&a="
# Applied in order, each until it changes nothing, these turn a common regex into a path that it matches.
SAMPLING = [(r"\[\^[^]]+\]|\\w", "a"), (r"\\d", "1"), (r"\[([^]])[^]]*\]", r"\1"), (r"\.[*+]", "a"),
            (r"\((?:\?:)?([^()|]*)[^()]*\)", r"\1"), (r"[?*+^$\\]", "")]


def sample(pattern: str) -> str:
    for regex, replacement in SAMPLING:
        while (changed := re.sub(regex, replacement, pattern)) != pattern:
            pattern = changed
    return re.sub(r"(.)\{(\d+)[\d,]*\}", lambda found: found[1] * int(found[2]), pattern)


def neighbors(pattern: str) -> list[str]:
    """The declared path, and those on either side of what it may match."""
    path = sample(pattern)
    stem = path.rstrip("/")
    return [path, f"{stem}/below/it.txt", stem or "/", f"{stem}/", f"{path}x", path.upper(), re.split(r"[(\[\\$*?]", pattern)[0]]


def body_sizes(platform: Platform, ingress: Object) -> list[int]:
    """The largest body that is allowed, and the smallest that is not."""
    values = (annotation(ingress, "proxy-body-size"), platform.setting("proxy-body-size"))
    sizes = (re.fullmatch(r"(\d+)([kmg]?)", value.lower()) for value in values)
    limit = next((int(size[1]) * UNITS.get(size[2], 1) for size in sizes if size), DEFAULT_BODY_LIMIT)
    return [limit, limit + 1] if limit else [HUGE_BODY]


def proxies(platform: Platform) -> ipaddress.IPv4Network:
    """Addresses that the class trusts as proxies, if it trusts any."""
    ranges = (ipaddress.ip_network(one, strict=False) for one in re.findall(r"[^,\s]+", platform.setting("proxy-real-ip-cidr")))
    return next((one for one in ranges if isinstance(one, ipaddress.IPv4Network) and not one.overlaps(CLIENTS)), ipaddress.IPv4Network(CLIENTS))


def declared_paths(platform: Platform, host: Object) -> list[tuple[Object, str]]:
    """Each path with its Ingress. A host that no rule names, such as an alias, gets all paths of its Ingresses."""
    ingresses = [platform.all("Ingress")[name] for name in host["ingresses"]]
    rules = [(ingress, rule) for ingress in ingresses for rule in ingress["spec"].get("rules") or []]
    own = [(ingress, rule) for ingress, rule in rules if (rule.get("host") or "*") == host["host"]]
    paths = [(ingress, path.get("path") or "/") for ingress, rule in own or rules for path in (rule.get("http") or {}).get("paths") or []]
    return [*paths, (ingresses[0], "/unmatched")]


def for_path(platform: Platform, ingress: Object, origin: str, pattern: str) -> Iterator[Request]:
    url = origin + sample(pattern)
    user = {"Authorization": "<password>"} if annotation(ingress, "auth-secret") else {}
    site = annotation(ingress, "cors-allow-origin").split(",")[0].strip()
    site = site.replace("*", "any") if "://" in site else "https://site.test"
    yield Request(url)
    for path in neighbors(pattern):
        yield Request(origin + path, headers=user)
    yield Request(url + QUERY, headers=user | {"Origin": site, "Accept-Encoding": "gzip", "mock-repeat": "200"})
    yield Request(url, "POST", user, body_size=10)
    for size in body_sizes(platform, ingress):
        declared = {"Content-Length": str(size), "mock-unfinished": "1"}
        yield Request(url, "POST", user | declared, body_size=1)
        # A client that every authentication denies shows which check comes first.
        yield Request(url, "POST", declared | {"Origin": site, "mock-status": "401"}, body_size=1)
    yield Request(url, "OPTIONS", {"Origin": site, "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "content-type"})
    yield Request(url, headers=user | {"X-Forwarded-Proto": "https"})
    yield Request(url, headers=user | {"X-Forwarded-Proto": "https", "X-Forwarded-For": FAR_CLIENT})
    # The pod of an `auth-url` takes its status from this header too.
    for status in ("401", "404"):
        yield Request(url, headers=user | {"mock-status": status})


def for_host(platform: Platform, host: Object) -> list[Request]:
    """The requests come from different addresses, so that no rate limit depends on their timing."""
    name = "unnamed.test" if host["host"] == "*" else host["host"].replace("*", "any")
    requests = {repr(request): request for scheme in ("http", "https") for ingress, pattern in declared_paths(platform, host)
                for request in for_path(platform, ingress, f"{scheme}://{name}", pattern)}
    clients, trusted = (itertools.cycle(network.hosts()) for network in (CLIENTS, proxies(platform)))
    has_proxy_protocol = platform.setting("use-proxy-protocol").lower() == "true"
    placed = []
    for request in requests.values():
        source = next(trusted if has_proxy_protocol or "X-Forwarded-For" in request.headers else clients)
        placed.append(replace(request, source=str(source), proxied=str(next(clients)) if has_proxy_protocol else None))
    return placed
