"""The Grafana dashboards. `.ci/chart --update` writes their JSON, and `.ci/monitoring` runs every query.

The queries need no recording rules, and no target labels but `job` and `instance`.
"""

import dataclasses
from typing import Any

Json = dict[str, Any]

DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}
GRID_WIDTH = 24
# The most lines in a graph of routes, workloads or tunnels.
TOP = 10
# The most lines in a graph of all peers.
MAX_PEER_LINES = 100


@dataclasses.dataclass
class Panel:
    kind: str
    title: str
    description: str
    unit: str
    # Each query by its legend. In a table, that is the heading of the value column.
    queries: dict[str, str]
    options: Json
    defaults: Json = dataclasses.field(default_factory=dict)
    transformations: list[Json] = dataclasses.field(default_factory=list)


def graph(title: str, description: str, unit: str, queries: dict[str, str], empty: str = "No traffic") -> Panel:
    options = {"legend": {"showLegend": True, "displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi", "sort": "desc"}}
    return Panel("timeseries", title, description, unit, queries, options, {"min": 0, "noValue": empty, "custom": {"fillOpacity": 10}})


def stat(title: str, description: str, unit: str, query: str, red_from: float | None = None, label: str = "") -> Panel:
    """Shows the query's value, or else one of its labels."""
    steps: list[Json] = [{"color": "text", "value": None}]
    if red_from is not None:
        steps = [{"color": "green", "value": None}, {"color": "red", "value": red_from}]
    options = {"reduceOptions": {"calcs": ["lastNotNull"]}, "graphMode": "none", "textMode": "name" if label else "value"}
    defaults = {"noValue": "None", "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": steps}}
    return Panel("stat", title, description, unit, {f"{{{{{label}}}}}" if label else title: query}, options, defaults)


def table(title: str, description: str, unit: str, column: str, query: str, descending: bool = True) -> Panel:
    organize = {"id": "organize", "options": {"excludeByName": {"Time": True}, "renameByName": {"Value": column}}}
    options = {"sortBy": [{"displayName": column, "desc": descending}]}
    return Panel("table", title, description, unit, {column: query}, options, {"noValue": "None"}, [organize])


def variable(label: str, metric: str, *filters: str) -> Json:
    query = f"label_values({metric}{{{', '.join(filters)}}}, {label})" if filters else f"label_values({metric}, {label})"
    return {
        "type": "query", "name": label, "label": label.capitalize(), "datasource": DATASOURCE, "query": query, "definition": query,
        "refresh": 2, "sort": 1, "multi": True, "includeAll": True, "current": {"text": "All", "value": "$__all"},
        # Other jobs have process metrics too, so "All" jobs stays the list of meshgate's.
        **({} if label == "job" else {"allValue": ".*"}),
    }


def render(panel: Panel, number: int, position: Json) -> Json:
    instant = panel.kind != "timeseries"
    targets = [
        {"refId": chr(ord("A") + index), "datasource": DATASOURCE, "expr": query, "legendFormat": legend, "instant": instant,
         "range": not instant, "format": "table" if panel.kind == "table" else "time_series"}
        for index, (legend, query) in enumerate(panel.queries.items())
    ]
    return {
        "id": number, "type": panel.kind, "title": panel.title, "description": panel.description, "gridPos": position,
        "datasource": DATASOURCE, "targets": targets, "options": panel.options, "transformations": panel.transformations,
        "fieldConfig": {"defaults": {"unit": panel.unit, **panel.defaults}, "overrides": []},
    }


def dashboard(name: str, description: str, variables: list[Json], *lines: str | list[Panel]) -> Json:
    """A line is a heading, or panels that share the width."""
    panels: list[Json] = []
    y = 0
    for line in lines:
        if isinstance(line, str):
            position = {"x": 0, "y": y, "w": GRID_WIDTH, "h": 1}
            panels.append({"id": len(panels) + 1, "type": "row", "title": line, "collapsed": False, "panels": [], "gridPos": position})
            y += 1
            continue
        width, height = GRID_WIDTH // len(line), 4 if line[0].kind == "stat" else 8
        for index, panel in enumerate(line):
            panels.append(render(panel, len(panels) + 1, {"x": index * width, "y": y, "w": width, "h": height}))
        y += height
    source = {"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus"}
    return {
        "uid": f"meshgate-{name}", "title": f"meshgate / {name.capitalize()}", "description": description, "tags": ["meshgate"],
        "schemaVersion": 39, "graphTooltip": 1, "refresh": "30s", "time": {"from": "now-1h", "to": "now"},
        "links": [{"type": "dashboards", "title": "meshgate", "tags": ["meshgate"], "keepTime": True}],
        "templating": {"list": [source, variable("job", "meshgate_build_info"), *variables]},
        "panels": panels,
    }


JOB = 'job=~"$job"'


def series(metric: str, *filters: str) -> str:
    return f"{metric}{{{', '.join([JOB, *filters])}}}"


def once(expression: str) -> str:
    """During a rollout, both pods of a node are targets with the same address. This counts that peer once."""
    return f"max without (pod, container) ({expression})"


def total(expression: str, by: str = "") -> str:
    if "service" in by:
        # The Prometheus operator sets a target label `service`, which renames the metric's own.
        expression = f'label_replace({expression}, "service", "$1", "exported_service", "(.+)")'
    return f"sum by ({by}) ({expression})" if by else f"sum({expression})"


def gauge(metric: str, *filters: str, by: str = "") -> str:
    return total(once(series(metric, *filters)), by)


def rate(metric: str, *filters: str, by: str = "") -> str:
    return total(once(f"rate({series(metric, *filters)}[$__rate_interval])"), by)


def quantile(share: float, histogram: str, *filters: str, by: str = "") -> str:
    # The comparison drops the NaN of an idle histogram.
    return f"histogram_quantile({share}, {rate(f'{histogram}_bucket', *filters, by=f'le, {by}' if by else 'le')}) >= 0"


def percentiles(histogram: str, *filters: str) -> dict[str, str]:
    return {f"p{percent}": quantile(percent / 100, histogram, *filters) for percent in (50, 90, 99)}


def ratio(part: str, whole: str) -> str:
    return f"clamp_max({part} / ({whole} > 0), 1)"


def top(expression: str) -> str:
    return f"topk({TOP}, {expression})"


def by_node(expression: str) -> str:
    """Replaces the label `instance` with the node's name, and keeps the selected nodes."""
    nodes = series("meshgate_build_info", 'node=~"$node"')
    return f"sum without (instance) (({expression}) * on (instance) group_left (node) topk by (instance) (1, {nodes}))"


def routes() -> Json:
    gateway = 'gateway=~"$gateway"'
    chosen = (gateway, 'route=~"$route"')
    requests, responses, errors = (f"meshgate_http_{name}_total" for name in ("requests", "responses", "errors"))
    duration, first_byte = "meshgate_http_request_duration_seconds", "meshgate_http_first_byte_seconds"
    each, route = "gateway, route", "{{route}} at {{gateway}}"
    return dashboard(
        "routes", "Requests, errors and latency of routes and Ingresses.",
        [variable("gateway", errors, JOB), variable("route", errors, JOB, gateway)],
        [
            stat("Requests", "Finished requests to the selected routes.", "reqps", rate(responses, *chosen)),
            stat("Errors", "The share of requests with a 5xx status or an aborted response.", "percentunit",
                 ratio(rate(errors, *chosen), rate(responses, *chosen)), red_from=0.05),
            stat("Latency, p99", "From the request headers to the end of the response.", "s", quantile(0.99, duration, *chosen)),
            stat("Client connections", "Open connections on all nodes, for all routes.", "short", gauge("meshgate_connections_active")),
        ],
        "Traffic",
        [
            graph("Busiest routes", "Finished requests by route.", "reqps", {route: top(rate(responses, *chosen, by=each))}),
            graph("Status codes", "`none` means that the client left before there was a response.", "reqps",
                  {"{{code}}": rate(responses, *chosen, by="code") + " > 0"}),
            graph("Throughput", "Bytes of requests and responses.", "Bps", {
                "requests": rate("meshgate_http_request_bytes_total", *chosen),
                "responses": rate("meshgate_http_response_bytes_total", *chosen),
            }),
        ],
        "Errors",
        [
            graph("Failing routes", "The share of a route's requests with a 5xx status or an aborted response.", "percentunit",
                  {route: top(ratio(rate(errors, *chosen, by=each), rate(responses, *chosen, by=each)) + " > 0")}, "No errors"),
            graph("5xx by backend and reason", "With the reason `ok`, the pod itself sent the status. The troubleshooting guide has the others.",
                  "reqps", {"{{backend}}: {{reason}}": top(rate(requests, *chosen, 'code_class="5xx"', by="backend, reason") + " > 0")},
                  "No errors"),
        ],
        [
            graph("Retries", "For all routes, by cause. `over_budget` means that the retry budget prevented the retry.", "ops",
                  {"{{reason}}: {{outcome}}": rate("meshgate_http_retries_total", by="reason, outcome")}, "No retries"),
            graph("Ejected endpoints", "For all routes: endpoints taken out of use after consecutive failures.", "ops",
                  {"{{backend}}": top(rate("meshgate_endpoint_ejections_total", by="backend"))}, "No ejections"),
        ],
        "Standbys, waiting and sleep",
        [
            graph("Requests to standbys", "Requests that moved to a standby, and why the backend before it could not serve.", "reqps", {
                "{{route}} → {{backend}}: {{cause}}":
                    top(rate("meshgate_standby_requests_total", 'route=~"$route"', by="route, backend, cause") + " > 0"),
            }, "No standby in use"),
            graph("Waiting for endpoints", "For all routes and pods: requests and connections that wait until a Service has an endpoint.", "short",
                  {"{{backend}}": top(gauge("meshgate_endpoint_waiters", by="backend") + " > 0")}, "Nothing waits"),
            graph("Workloads that may sleep", "In all namespaces: workloads with the label `meshgate.dev/sleep-after`, by their state.", "short",
                  {"{{state}}": f"count by (state) (group by (workload, state) ({series('meshgate_sleep_state')}))"}, "No such workloads"),
        ],
        "Latency",
        [
            graph("Request duration", "From the request headers to the end of the response.", "s", percentiles(duration, *chosen)),
            graph("Time to first byte", "From the request headers to the response headers.", "s", percentiles(first_byte, *chosen)),
        ],
        [
            graph("Slowest routes, p99", "Time to first byte by route.", "s", {route: top(quantile(0.99, first_byte, *chosen, by=each))}),
            graph("Time in meshgate", "For all routes: the time until the response headers, without waiting for backends.", "s",
                  percentiles("meshgate_proxy_duration_seconds")),
        ],
        "TCP, TLS and UDP routes",
        [
            graph("Finished streams", "Connections and UDP flows of all such routes, by how they ended.", "ops",
                  {"{{route}}: {{reason}}": top(rate("meshgate_streams_total", by="route, reason"))}),
            graph("Stream throughput", "Bytes that clients sent and received, counted when a stream ends.", "Bps",
                  {"{{route}} {{direction}}": top(rate("meshgate_stream_bytes_total", by="route, direction"))}),
        ],
    )


def mesh() -> Json:
    chosen = ('source=~"$source"', 'destination=~"$destination"')
    # The peers at both ends count a request.
    routed = (*chosen, 'reporter="source"')
    requests, duration = "meshgate_mesh_requests_total", "meshgate_mesh_request_duration_seconds"
    connections = "meshgate_workload_connections_total"
    both = f'__name__=~"{requests}|{connections}"'
    pair, arrow = "source, destination", "{{source}} → {{destination}}"
    return dashboard(
        "mesh", "Traffic between pods: requests to Services with routes, and the connections of the ambient mesh.",
        [variable("source", "", both, JOB), variable("destination", "", both, JOB)],
        "Requests to Services with routes",
        [
            graph("Requests by Service", "As the client's node counts them.", "reqps", {"{{service}}": top(rate(requests, *routed, by="service"))}),
            graph("5xx by Service", "The share of requests with a 5xx status.", "percentunit", {
                "{{service}}": top(ratio(rate(requests, *routed, 'code_class="5xx"', by="service"), rate(requests, *routed, by="service"))),
            }, "No errors"),
            graph("Latency by Service, p99", "From the request headers to the end of the response.", "s",
                  {"{{service}}": top(quantile(0.99, duration, *routed, by="service"))}),
        ],
        [
            table("Callers", "Requests between service accounts.", "reqps", "Requests", rate(requests, *routed, by=f"{pair}, service") + " > 0"),
            graph("Request throughput", "Bytes of request bodies (`sent`) and response bodies (`received`).", "Bps",
                  {"{{direction}}": rate("meshgate_mesh_bytes_total", *routed, by="direction")}),
        ],
        "Ambient mesh",
        [
            stat("Captured pods", "Enrolled pods whose traffic is captured.", "short", gauge("meshgate_ambient_pods", 'capture="captured"')),
            stat("Pods not captured", "Enrolled pods whose capture failed. `meshctl mesh` says why.", "short",
                 gauge("meshgate_ambient_pods", 'capture="failed"'), red_from=1),
            stat("Bypassing connections", "Connections of permissive pods that were not captured, because no peer was serving.", "ops",
                 rate("meshgate_ambient_fallbacks_total"), red_from=0.001),
        ],
        [
            graph("Connections by path", "`tunnel` is encrypted and `local` stays on the node. `plain` leaves the mesh, and `fallback` is "
                  "unencrypted although both pods are enrolled.", "ops",
                  {"{{path}} {{protocol}}": rate(connections, *chosen, 'reason="ok"', by="path, protocol")}),
            graph("Busiest workloads", "Bytes in both directions, counted when a connection or flow ends.", "Bps",
                  {arrow: top(rate("meshgate_workload_bytes_total", *chosen, by=pair))}),
            graph("Failed connections", "Connections and flows that could not be established, by reason.", "ops",
                  {arrow + ": {{reason}}": top(rate(connections, *chosen, 'reason!="ok"', by=f"{pair}, reason") + " > 0")}, "No failures"),
        ],
        "Policies",
        [
            graph("Denied", "Connections, flows and requests that a policy denied.", "ops",
                  {arrow + ": {{reason}}": top(rate("meshgate_workload_denials_total", *chosen, by=f"{pair}, reason"))}, "No denials"),
            graph("Would be denied", "Traffic that was allowed, but that a policy in audit mode would deny.", "ops",
                  {arrow + ": {{reason}}": top(rate("meshgate_workload_audit_denials_total", *chosen, by=f"{pair}, reason"))}, "No denials"),
        ],
    )


def with_totals(of_tunnels: str, of_gateways: str) -> str:
    """Adds the total of each gateway that lacks series for some of its tunnels, as in a large mesh. Its `peer` is `all`."""
    connected = gauge("meshgate_tunnel_connected_peers", by="instance")
    listed = f"count by (instance) ({once(series('meshgate_tunnel_rtt_seconds'))})"
    incomplete = f"({connected} > 0 unless {connected} == {listed})"
    return by_node(f'{of_tunnels} or label_replace({of_gateways} and {incomplete}, "peer", "all", "", "")')


def fleet() -> Json:
    def per_node(metric: str) -> str:
        return by_node(gauge(metric, by="instance"))

    def per_tunnel(metric: str, of_all: str) -> str:
        return with_totals(gauge(metric, by="instance, peer"), gauge(of_all, by="instance"))

    up = f"max by (peer) ({series('meshgate_peer_up')})"
    expiry = "meshgate_certificate_expiry_timestamp_seconds"
    long_lived, short_lived = series(expiry, 'kind!~"node|workload|leader"'), series(expiry, 'kind=~"node|workload"')
    lost, sent = (rate(f"meshgate_tunnel_{name}_packets_total", by="instance, peer") for name in ("lost", "sent"))
    all_lost, all_sent = (rate("meshgate_tunnel_packets_total", f'result="{name}"', by="instance") for name in ("lost", "sent"))
    fallback = "meshgate_tunnel_fallback"
    # Peers before 0.4.0 have no total.
    on_tcp = gauge("meshgate_tunnel_connected_peers", 'transport="tcp"', by="instance") + " or " + gauge(fallback, by="instance")
    capacity = f"max by (resource) ({series('meshgate_capacity_used')} / {series('meshgate_capacity_limit')})"
    tunnel = "{{node}} → {{peer}}"
    return dashboard(
        "fleet", "Peers, their tunnels, the leader, the configuration and certificates.",
        [variable("node", "meshgate_build_info", JOB)],
        [
            stat("Peers", "Gateways and reconcilers that respond to scrapes.", "short",
                 f"count(group by (instance) ({series('meshgate_build_info')}))"),
            stat("Peers down", "Peers that no other peer sees alive. A dead gateway counts for 15 minutes.", "short",
                 f"sum(1 - {up})", red_from=1),
            stat("Leader", "The reconciler that publishes the configuration.", "none",
                 f"max by (leader) ({series('meshgate_leader_known')}) == 1", label="leader"),
            stat("Tunnels on TCP", "Tunnels that use TCP because UDP is blocked.", "short", total(on_tcp), red_from=1),
            stat("Held resources", "The most resources that one peer holds back.", "short",
                 f"max({series('meshgate_config_held_resources')})", red_from=1),
            stat("Next expiry", "Time until the first certificate expires, apart from those of nodes and workloads.", "s",
                 f"min({long_lived}) - time()"),
        ],
        "Configuration",
        [
            graph("Propagation", "From the publication of an edit until it is live on all peers.", "s",
                  percentiles("meshgate_config_propagation_seconds"), "No edits"),
            graph("Revision", f"The revision of each peer, or of the {MAX_PEER_LINES} lowest. A line that stays below the others is a peer that lags.", "none",
                  {"{{node}}": f"bottomk({MAX_PEER_LINES}, {per_node('meshgate_config_applied_rev')})"}, "No peers"),
            graph("Leader over time", "1 while a peer is the leader.", "none", {"{{node}}": per_node("meshgate_leader") + " == 1"}, "No leader"),
        ],
        [
            table("Findings", "Errors and warnings about the configuration. `meshctl analyze` names the objects.", "short", "Findings",
                  f"max by (severity, code) ({series('meshgate_findings')}) > 0"),
            table("Certificates", "Certificates that peers serve, present or trust. A negative time means expired.", "s", "Expires in",
                  f"min by (kind, name) ({long_lived}) - time()", descending=False),
            graph("Node and workload certificates", "The least time left. Peers renew them with at least 12 hours left.", "s",
                  {"{{kind}}": f"min by (kind) ({short_lived}) - time()"}, "No peers"),
        ],
        [graph("Limits", "The share in use of each limit that a growing cluster reaches.", "percentunit", {"{{resource}}": capacity}, "No peers")],
        "Tunnels",
        [
            graph("Round-trip time", "The slowest tunnels.", "s",
                  {tunnel: top(per_tunnel("meshgate_tunnel_rtt_seconds", "meshgate_tunnel_max_rtt_seconds"))}),
            graph("Packet loss", "The tunnels that lose the largest share of their packets.", "percentunit",
                  {tunnel: top(with_totals(ratio(lost, sent), ratio(all_lost, all_sent)))}),
            graph("Failures", "Failures in the tunnel to a peer, by reason.", "ops", {
                tunnel + ": {{reason}}": top(by_node(rate("meshgate_tunnel_peer_failures_total", by="instance, peer, reason") + " > 0")),
            }, "No failures"),
        ],
        [
            graph("Packets", "The busiest tunnels, by packets sent.", "pps", {tunnel: top(with_totals(sent, all_sent))}),
            table("Path MTU", "The tunnels with the smallest packets.", "none", "Bytes",
                  f"bottomk({TOP}, {per_tunnel('meshgate_tunnel_path_mtu_bytes', 'meshgate_tunnel_min_path_mtu_bytes')} > 0)", descending=False),
            graph("TCP fallback", "1 while a tunnel uses TCP because UDP is blocked.", "none",
                  {tunnel: top(by_node(gauge(fallback, by="instance, peer")) + " == 1")}, "All tunnels use UDP"),
        ],
        "Peers",
        [
            graph("CPU", "Cores in use by the busiest peers.", "short",
                  {"{{node}}": top(by_node(rate("process_cpu_seconds_total", by="instance")))}, "No peers"),
            graph("Memory", "Resident memory of the largest peers.", "bytes", {"{{node}}": top(per_node("process_resident_memory_bytes"))}, "No peers"),
            graph("Open files", "File descriptors of the peers that have the most.", "short", {"{{node}}": top(per_node("process_open_fds"))}, "No peers"),
            table("Versions", "Peers by version of meshgate.", "short", "Peers",
                  f"count by (version) (group by (instance, version) ({series('meshgate_build_info')}))"),
        ],
    )


DASHBOARDS = {"routes": routes(), "mesh": mesh(), "fleet": fleet()}
