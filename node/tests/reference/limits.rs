//! `limits.md`. The values are generated from the constants and defaults in the code.
//!
//! A limit gets a row if users can reach or set it. An internal constant needs only its doc comment.

use std::time::Duration;

use meshgate_dataplane::edge::EdgeConfig;

use crate::page::Page;
use crate::source;

/// Formats a value. Times are in nanoseconds.
type Unit = fn(u64) -> String;

/// A row of the page, its unit, and the file under `node/` and name of its constant. `A.b` is a field of a constant,
/// and `A * B` is a product. Most of these constants are private, so their values are read from the source.
#[rustfmt::skip]
const CONSTANTS: &[(&str, Unit, &str, &str)] = &[
    ("Memory for each client connection", size, "runtime/src/limits.rs", "CONNECTION_BYTES"),
    ("Client connections that any memory limit allows", count, "runtime/src/limits.rs", "MAX_CONNECTIONS"),
    ("Percent of memory at which buffers become small", count, "runtime/src/memory/sizing.rs", "SMALL_PERCENT"),
    ("Time after which they are large again", time, "runtime/src/memory/sizing.rs", "LARGE_AFTER"),
    ("Percent of memory at which stalled connections are reset", count, "runtime/src/memory/state.rs", "CLOSE_PERCENT"),
    ("Time without progress of a stalled connection", time, "runtime/src/memory/survey.rs", "STALLED"),
    ("Percent of memory at which shedding begins", count, "runtime/src/memory/state.rs", "SHED_PERCENT"),
    ("Percent of memory below which it ends", count, "runtime/src/memory/state.rs", "RESUME_PERCENT"),
    ("Concurrent HTTP/2 or HTTP/3 streams", count, "dataplane/src/edge/stream_slots.rs", "MAX_STREAMS"),
    ("Streams that a connection includes", count, "dataplane/src/edge/stream_slots.rs", "INCLUDED_STREAMS"),
    ("Request or response head", size, "core/src/sanitize/mod.rs", "HEADER_BYTES"),
    ("Number of headers", count, "core/src/sanitize/mod.rs", "HEADER_COUNT"),
    ("Header lines, including cookies", count, "core/src/sanitize/mod.rs", "HEADER_LINES"),
    ("Header names that keep their case", size, "http/src/spelling.rs", "MAX_NAMES"),
    ("HTTP/1.1 trailers", size, "http/src/h1/mod.rs", "MAX_TRAILERS"),
    ("Chunk extensions of one body", size, "http/src/h1/mod.rs", "MAX_EXTENSIONS"),
    ("TLS ClientHello", size, "core/src/client_hello.rs", "MAX_HELLO"),
    ("Upload window of an HTTP/2 or HTTP/3 connection", size, "dataplane/src/edge/windows.rs", "LARGE_CONNECTION_WINDOW"),
    ("All upload windows", size, "dataplane/src/edge/windows.rs", "BUDGET"),
    ("Silence before TCP keepalive probes", time, "dataplane/src/edge/accept.rs", "KEEPALIVE_AFTER"),
    ("HTTP/2 control frames", count, "dataplane/src/edge/flood_limit.rs", "LIMIT"),
    ("Aborted HTTP/2 or HTTP/3 requests", count, "dataplane/src/edge/streams.rs", "MAX_ABORTED"),
    ("Requests aborted within 50 ms", count, "dataplane/src/edge/streams.rs", "MAX_QUICK_ABORTS"),
    ("Delayed HTTP/2 requests cancelled within 50 ms", count, "dataplane/src/edge/streams.rs", "MAX_WITHDRAWN"),
    ("Consecutive resets of the newest HTTP/2 stream", count, "dataplane/src/edge/flood_limit.rs", "RAPID_RESETS"),
    ("Request head that counts as another stream", size, "dataplane/src/edge/stream_slots.rs", "HEAD_BYTES_PER_SHARE"),
    ("Request trailers beyond the included HTTP/2 streams", size, "dataplane/src/edge/stream_slots.rs", "MAX_TRAILER_BYTES"),
    ("All stalled uploads", size, "dataplane/src/edge/windows.rs", "STALLED_BUDGET"),
    ("Discarding a refused HTTP/3 upload", time, "dataplane/src/edge/http3/body.rs", "DISCARD_TIMEOUT"),
    ("Failed HTTP/2 or HTTP/3 streams", count, "dataplane/src/edge/streams.rs", "MAX_FAILED_STREAMS"),
    ("HTTP/2 streams on an enrolled pod's connection", count, "dataplane/src/edge/stream_slots.rs", "MAX_STREAMS"),
    ("Time for 1,000 HTTP/2 control frames and resets of an enrolled pod", time, "dataplane/src/edge/flood_limit.rs", "POD_WINDOW"),
    ("HTTP/2 frame with an unescaped target", size, "http/src/http2/raw_paths.rs", "MAX_PAYLOAD"),
    ("PROXY protocol header", size, "dataplane/src/edge/proxy_protocol.rs", "MAX_HEADER"),
    ("Intermediate CAs from an Ingress's client", count, "dataplane/src/proxy/client_chain/mod.rs", "MAX_INTERMEDIATES"),
    ("Clients that rate limits track", count, "dataplane/src/proxy/state/limits.rs", "SHARDS * MAX_CLIENTS"),
    ("Requests waiting for a password check", count, "dataplane/src/proxy/state/credentials.rs", "MAX_WAITING"),
    ("Such requests for one password file", count, "dataplane/src/proxy/state/credentials.rs", "MAX_WAITING_PER_FILE"),
    ("Waiting for a password check", time, "dataplane/src/proxy/state/credentials.rs", "QUEUE_TIMEOUT"),
    ("Cached responses of authentication services", size, "dataplane/src/proxy/state/auth_cache.rs", "MAX_BYTES"),
    ("Idle WebSocket, TCP or TLS stream", time, "http/src/relay/upgrade.rs", "IDLE"),
    ("Wait for the first request on an enrolled pod's connection", time, "http/src/relay/upgrade.rs", "IDLE"),
    ("Unsent request in an outage", time, "dataplane/src/proxy/upstream/attempts/outage.rs", "MAX_WAIT"),
    ("TCP or TLS stream without a tunnel", time, "src/app/data_plane.rs", "RESUME_TIMEOUT"),
    ("Crashes in a row that a connection outlives", count, "runtime/src/migration/recovery.rs", "MAX_CRASHES"),
    ("Recovery of a connection after a crash", time, "runtime/src/migration/recovery.rs", "ADOPTION_TIMEOUT"),
    ("Stalled reader whose sender is gone", time, "http/src/relay/bidirectional.rs", "STALL_TIMEOUT"),
    ("Last bytes of a removed pod", size, "http/src/relay/direction.rs", "MAX_LAST_BYTES"),
    ("UDP flows", count, "runtime/src/limits.rs", "MAX_FLOWS"),
    ("Receive buffer of a UDP port", size, "dataplane/src/edge/sockets.rs", "UDP_RECEIVE_BUFFER"),
    ("Queued datagrams of a UDP flow", size, "http/src/relay/flow.rs", "MAX_FLOW_BYTES"),
    ("Idle new UDP flow", time, "dataplane/src/edge/flows.rs", "IDLE"),
    ("Idle established UDP flow", time, "dataplane/src/edge/flows.rs", "ESTABLISHED_IDLE"),
    ("Enrolled pods that it takes to use up the connections", count, "dataplane/src/edge/pods.rs", "POD_SHARE"),
    ("Waiting for an unknown address", time, "dataplane/src/proxy/state/unknown_addresses.rs", "UNKNOWN_ADDRESS_WAIT"),
    ("Reporting a new strict pod", time, "ambient/src/helper/server.rs", "REPORT_WAIT"),
    ("Connecting to something outside the mesh", time, "dataplane/src/proxy/transport/inside.rs", "OUTSIDE_TIMEOUT"),
    ("Enrolled pods that it takes to use up the UDP flows", count, "dataplane/src/edge/pod_udp/mod.rs", "POD_SHARE"),
    ("Delay of an enrolled pod's teardown", time, "ambient/src/cni/plugin/teardown.rs", "FORWARD_TIME"),
    ("Connecting to a pod", time, "dataplane/src/proxy/transport/pool/connect.rs", "CONNECT_TIMEOUT"),
    ("TLS handshake with a pod", time, "dataplane/src/proxy/transport/pool/connect.rs", "HANDSHAKE_TIMEOUT"),
    ("Waiting for a response", time, "dataplane/src/proxy/upstream/forward/timeout.rs", "DEFAULT_HEAD_TIMEOUT"),
    ("Idle connection to a pod", time, "dataplane/src/proxy/transport/pool/mod.rs", "IDLE_TIMEOUT"),
    ("Idle connections of one login", count, "dataplane/src/proxy/transport/pool/idle.rs", "MAX_PRIVATE"),
    ("Attempts for one request", count, "dataplane/src/proxy/upstream/retry.rs", "DEFAULT_ATTEMPTS"),
    ("Search for another endpoint", time, "dataplane/src/proxy/upstream/retry.rs", "ROLLOUT_GRACE"),
    ("Wait for a terminating pod's successor", time, "dataplane/src/proxy/upstream/retry.rs", "OUTDATED_TABLE_GRACE"),
    ("Endpoints tried for a TCP or TLS stream", count, "dataplane/src/proxy/upstream/retry.rs", "MAX_ENDPOINTS_TRIED"),
    ("Standbys of a rule", count, "api/src/types/route_policy.rs", "MAX_STANDBYS"),
    ("Skipping a backend in favor of a standby", time, "dataplane/src/proxy/availability/standbys.rs", "SKIP_TIME"),
    ("Longest wait for an endpoint", time, "api/src/translation/network.rs", "MAX_ENDPOINT_WAIT"),
    ("Waiters for one Service port", count, "dataplane/src/proxy/availability/waiters.rs", "MAX_WAITERS_EACH"),
    ("Shortest idle time before a sleep", time, "control/src/kubernetes/sleep/workload.rs", "MIN_SLEEP_AFTER"),
    ("Request body for an endpoint picker", size, "dataplane/src/proxy/request/picker.rs", "MAX_BODY_BYTES"),
    ("Message of an endpoint picker", size, "dataplane/src/proxy/upstream/picker/stream.rs", "MAX_MESSAGE_BYTES"),
    ("Endpoints that a picker may list", count, "core/src/picker.rs", "MAX_CHOSEN"),
    ("All whole request bodies in memory", size, "runtime/src/spool.rs", "MEMORY_BYTES"),
    ("Retries of one request", count, "dataplane/src/proxy/upstream/retry.rs", "MAX_RETRIES"),
    ("First retry backoff", time, "dataplane/src/proxy/upstream/retry.rs", "BACKOFF"),
    ("Longest retry backoff", time, "dataplane/src/proxy/upstream/retry.rs", "MAX_BACKOFF"),
    ("Retries in percent of requests", count, "core/src/balance/budget.rs", "PERCENT"),
    ("Retries that each window always allows", count, "core/src/balance/budget.rs", "MINIMUM"),
    ("Retry budget window", time, "core/src/balance/budget.rs", "WINDOW"),
    ("Request body buffered for a retry", size, "http/src/replay.rs", "RETAIN_BODY"),
    ("All bodies buffered for retries", size, "http/src/replay.rs", "RETAIN_TOTAL"),
    ("Consecutive failures of an endpoint", count, "core/src/balance/ejection.rs", "FAILURES"),
    ("First ejection", time, "core/src/balance/ejection.rs", "EJECTION"),
    ("Longest ejection", time, "core/src/balance/ejection.rs", "EJECTION_MAX"),
    ("Waiting for more of a request body", time, "dataplane/src/proxy/upstream/attempt_timeouts.rs", "CLIENT_BODY_TIMEOUT"),
    ("Sending a request body to a pod", time, "core/src/compile/ingress/upstream.rs", "DEFAULT_SEND_TIMEOUT"),
    ("Attempts with proxy-next-upstream", count, "core/src/compile/ingress/upstream.rs", "DEFAULT_TRIES"),
    ("Pods that share a hash key in a subset", count, "api/src/translation/annotations/upstream.rs", "SUBSET_SIZE"),
    ("DNS lookup of an outside host", time, "dataplane/src/proxy/transport/dns.rs", "LOOKUP_TIMEOUT"),
    ("Addresses of an outside host", count, "dataplane/src/proxy/transport/dns.rs", "MAX_ADDRESSES"),
    ("Shortest time between DNS lookups", time, "dataplane/src/proxy/state/external_hosts.rs", "MIN_TTL"),
    ("Longest time between DNS lookups", time, "dataplane/src/proxy/state/external_hosts.rs", "MAX_TTL"),
    ("Waiting to replace an old DNS answer", time, "dataplane/src/proxy/state/external_hosts.rs", "STALE_WAIT"),
    ("Concurrent mirrored requests", count, "dataplane/src/proxy/state/mirrors.rs", "MAX_MIRRORS"),
    ("Lag of a mirrored body", size, "dataplane/src/proxy/exchange/tee.rs", "MAX_LAG"),
    ("One resource", size, "wire/src/lib.rs", "MAX_VALUE_BYTES"),
    ("Number of resources", count, "wire/src/lib.rs", "MAX_LEAVES"),
    ("Size of all resources", size, "wire/src/lib.rs", "MAX_SNAPSHOT_BYTES"),
    ("Private keys of certificates", count, "identity/src/keys.rs", "MAX_KEYS"),
    ("Certificates in a chain", count, "api/src/translation/secret.rs", "MAX_CHAIN"),
    ("Certificates in a CA bundle", count, "api/src/translation/secret.rs", "MAX_BUNDLE"),
    ("Compiled regular expression", size, "core/src/route_regex.rs", "SIZE_LIMIT"),
    ("Nesting of a regular expression", count, "core/src/route_regex.rs", "NEST_LIMIT"),
    ("Parents in a route's status", count, "control/src/kubernetes/status/patch.rs", "MAX_PARENTS"),
    ("Ancestors in a policy's status", count, "control/src/kubernetes/status/patch.rs", "MAX_ANCESTORS"),
    ("Addresses in a Gateway's status", count, "control/src/kubernetes/status/patch.rs", "MAX_ADDRESSES"),
    ("Excluded destinations of a pod or node", count, "core/src/snapshot/exclusion.rs", "MAX_EXCLUSIONS"),
    ("DNS servers that are not captured", count, "core/src/table/capture_plan.rs", "MAX_DNS_SERVERS"),
    ("Captured ranges for load balancers, external IPs and nodes", count, "core/src/table/capture_plan.rs", "MAX_EXPOSED_RANGES"),
    ("Session affinities of an enrolled pod's address", count, "ambient/src/peer/affinity.rs", "MAX_AFFINITIES"),
    ("Looked-up addresses of a pod with an EgressPolicy", count, "ambient/src/lookups/records.rs", "MAX_RECORDS"),
    ("Addresses in a DNS response to such a pod", count, "ambient/src/lookups/response.rs", "MAX_ADDRESSES"),
    ("DNS connections over TCP of such a pod", count, "ambient/src/lookups/streams.rs", "MAX_STREAMS"),
    ("Plain ports of a pod", count, "api/src/translation/mesh_annotations.rs", "MAX_PLAIN_PORTS"),
    ("Starting pods whose mode differs from their namespace's", count, "core/src/compile/policy/enrollment.rs", "MAX_STARTING"),
    ("Length of a snippet", size, "core/src/snippet/syntax.rs", "MAX_LENGTH"),
    ("Directives in a snippet", count, "core/src/snippet/syntax.rs", "MAX_DIRECTIVES"),
    ("Nesting of a snippet's blocks", count, "core/src/snippet/syntax.rs", "MAX_DEPTH"),
    ("Regular expressions in a snippet", count, "core/src/snippet/grammar.rs", "MAX_REGEXES"),
    ("Snippets of an Ingress, for all its paths", size, "core/src/compile/ingress/snippets.rs", "MAX_SIZE"),
    ("Rewrites that route one request again", count, "core/src/evaluate.rs", "MAX_REROUTES"),
    ("Text that snippets process for one request", size, "core/src/evaluate.rs", "MAX_WORK"),
    ("Texts of sub_filter for one response", size, "core/src/evaluate/substitute.rs", "MAX_TEXTS"),
    ("Paths that server-alias adds to an Ingress", count, "core/src/intent/ingress.rs", "MAX_ALIASED"),
    ("Data of a ConfigMap", size, "api/src/translation/config_map.rs", "MAX_DATA"),
    ("Ports in a TCP or UDP map", count, "core/src/compile/ingress_class/streams.rs", "MAX_PORTS"),
    ("Regular expressions in a blocklist", count, "core/src/snapshot/blocklist.rs", "MAX_REGEXES"),
    ("Responses being compressed", count, "dataplane/src/proxy/exchange/compressor.rs", "MAX_ACTIVE"),
    ("Headers or variables in an auth-snippet", count, "api/src/translation/annotations/auth_snippet.rs", "MAX_ENTRIES"),
    ("Headers in auth-proxy-set-headers", count, "core/src/compile/ingress/external_auth.rs", "MAX_HEADERS"),
    ("Cost of a bcrypt password", count, "core/src/htpasswd.rs", "MAX_COST"),
    ("Manifest file", size, "api/src/manifests/mod.rs", "MAX_FILE"),
    ("Manifest files", count, "api/src/manifests/mod.rs", "MAX_FILES"),
    ("Objects up to which every edit updates MG0030 to MG0033", count, "api/src/manifests/directory.rs", "MAX_REVIEWED_ON_EDIT"),
    ("Full read of the directory", time, "control/src/session.rs", "RESCAN_INTERVAL"),
    ("Object in a manifest", size, "api/src/manifests/mod.rs", "MAX_OBJECT"),
    ("Objects in the directory", count, "api/src/manifests/mod.rs", "MAX_OBJECTS"),
    ("Gossip members", count, "core/src/replica/mod.rs", "MAX_MEMBERS"),
    ("List of members in a gossip message", size, "replica/src/gossip/admission.rs", "MAX_DIGEST_BYTES"),
    ("Pause between announced revisions", time, "replica/src/gossip/pace.rs", "HEAD_PAUSE_EACH"),
    ("Followers of one peer", count, "replica/src/replicate/server.rs", "MAX_SESSIONS"),
    ("Relays of the leader", count, "core/src/replica/relays.rs", "DEFAULT_RELAYS"),
    ("Followers of one relay", count, "core/src/replica/relays.rs", "MAX_RELAYED"),
    ("Longest pause between two commits", time, "core/src/replica/pace.rs", "MAX_INTERVAL"),
    ("Silence of a peer in the tunnel", time, "tunnel/src/liveness.rs", "TICK * SILENT_TICKS"),
    ("Wait for a free tunnel stream", time, "tunnel/src/outbound/open.rs", "OPEN_TIMEOUT"),
    ("Connecting to a peer", time, "tunnel/src/socket/endpoint.rs", "CONNECT_TIMEOUT"),
    ("Handshake of an inbound tunnel connection", time, "tunnel/src/socket/endpoint.rs", "HANDSHAKE_TIMEOUT"),
    ("Inbound tunnel connections", count, "tunnel/src/inbound/server.rs", "MAX_CONNECTIONS"),
    ("Peers that are connected while unused", count, "tunnel/src/pool/peers.rs", "WATCH_ALL"),
    ("Inbound tunnel streams", count, "runtime/src/limits.rs", "MAX_INBOUND_STREAMS"),
    ("Window of a tunnel stream", size, "tunnel/src/socket/window.rs", "SMALL_WINDOW"),
    ("Large window of a tunnel stream", size, "tunnel/src/socket/window.rs", "LARGE_WINDOW"),
    ("Capture of a permissive pod without renewal", time, "ambient/src/network/rules/mod.rs", "LIFETIME"),
    ("Held SYNs of an enrolled pod", count, "dataplane/src/edge/held_syns.rs", "MAX_HELD_SYNS"),
    ("Waiting connections of an enrolled pod", count, "ambient/src/network/sockets.rs", "BACKLOG"),
    ("CNI plugin waiting for the helper", time, "ambient/src/cni/plugin/mod.rs", "HELPER_TIMEOUT"),
    ("The same wait for a strict pod", time, "ambient/src/cni/plugin/mod.rs", "STRICT_TIMEOUT"),
    ("Trial run of the CNI plugin", time, "ambient/src/cni/program.rs", "TRIAL_TIMEOUT"),
    ("Streams with large windows, to all peers", count, "tunnel/src/socket/window.rs", "MAX_LARGE_STREAMS"),
    ("Waiting for an unknown pod", time, "dataplane/src/proxy/policy/authorization.rs", "UNKNOWN_POD_GRACE"),
    ("Join connections from one address", count, "identity/src/join/server.rs", "MAX_CONNECTIONS_EACH"),
    ("Joins a second from one address", count, "identity/src/join/server.rs", "EACH.each_second"),
    ("Silence of a gateway", time, "ambient/src/helper/shared.rs", "HEARTBEAT_TIMEOUT"),
    ("Lifetime of a node certificate", time, "identity/src/authority.rs", "NODE_LIFE"),
    ("Grace for expired node certificates", time, "identity/src/trust.rs", "EXPIRED_GRACE"),
    ("Lifetime of a workload's certificate", time, "identity/src/workloads.rs", "WORKLOAD_LIFE"),
    ("Lifetime of the mesh CA", time, "identity/src/authority.rs", "CA_LIFE"),
    ("Stall of a peer", time, "runtime/src/watchdog.rs", "CHECK_INTERVAL * STALLED_CHECKS"),
    ("Connections of scrapers and probes", count, "src/admin/http.rs", "MAX_CONNECTIONS"),
    ("Response to meshctl", size, "../ctl/src/connect.rs", "MAX_RESPONSE_SIZE"),
    ("Waiting for a response to meshctl", time, "../ctl/src/connect.rs", "RESPONSE_TIMEOUT"),
    ("Waiting for one node", time, "src/admin/fan_out.rs", "NODE_TIMEOUT"),
    ("Waiting for all nodes", time, "src/admin/fan_out.rs", "TOTAL_TIMEOUT"),
    ("Nodes that one call asks at a time", count, "src/admin/fan_out.rs", "MAX_NODES_AT_ONCE"),
    ("Gateways between which doctor probes all paths", count, "../ctl/src/doctor/peer.rs", "MAX_SMALL_MESH"),
    ("Gateways of which all tunnels are listed", count, "src/admin/inspect/tunnels.rs", "MAX_COMPLETE_GATEWAYS"),
    ("Tunnels listed in a larger mesh", count, "src/admin/inspect/tunnels.rs", "MAX_ROWS"),
    ("Waiting for kubectl", time, "../ctl/src/port_forward.rs", "KUBECTL"),
    ("Taps and tops through one peer", count, "src/admin/traffic.rs", "MAX_CALLS"),
    ("Rows of one table of top", count, "dataplane/src/proxy/telemetry/watch/top.rs", "MAX_GROUPS"),
    ("Plain-text callers of one pod", count, "ambient/src/network/rules/callers.rs", "MAX_CALLERS"),
    ("Collecting a bug report", time, "../ctl/src/bug_report.rs", "TIME_LIMIT"),
    ("One file of a bug report", size, "../ctl/src/bug_report/archive.rs", "MAX_FILE"),
    ("All files of a bug report", size, "../ctl/src/bug_report/archive.rs", "MAX_TOTAL"),
    ("Series of HTTP requests", count, "dataplane/src/proxy/telemetry/metrics.rs", "MAX_REQUEST_SERIES"),
    ("Series of HTTP durations", count, "dataplane/src/proxy/telemetry/metrics.rs", "MAX_DURATION_SERIES"),
    ("Routes with their own series", count, "dataplane/src/proxy/telemetry/metrics/route.rs", "MAX_ROUTES"),
    ("Routes with a first-byte histogram", count, "dataplane/src/proxy/telemetry/metrics/route.rs", "MAX_HISTOGRAMS"),
    ("Series of ejections", count, "dataplane/src/proxy/telemetry/metrics.rs", "MAX_EJECTION_SERIES"),
    ("Series of mesh requests or bytes", count, "dataplane/src/proxy/telemetry/mesh_metrics.rs", "MAX_SERIES"),
    ("Series of mesh durations", count, "dataplane/src/proxy/telemetry/mesh_metrics.rs", "MAX_DURATIONS"),
    ("Series of streams or their bytes", count, "dataplane/src/proxy/telemetry/stream_metrics.rs", "MAX_SERIES"),
    ("Series of bytes between zones", count, "dataplane/src/proxy/telemetry/metrics/zones.rs", "MAX_SERIES"),
    ("Series of workload traffic", count, "dataplane/src/proxy/telemetry/workload_metrics.rs", "MAX_SERIES"),
    ("Audited pairs of workloads", count, "dataplane/src/proxy/telemetry/workload_metrics.rs", "MAX_AUDITED_PAIRS"),
    ("Objects logged with the same finding", count, "control/src/fault_log.rs", "MAX_LOGGED"),
    ("Time between log lines about one fault", time, "runtime/src/throttle.rs", "INTERVAL"),
    ("Queued spans", count, "dataplane/src/proxy/telemetry/spans.rs", "QUEUE"),
    ("Queued access log lines", count, "dataplane/src/proxy/telemetry/access_log.rs", "QUEUE"),
    ("Client text in an access log field", size, "dataplane/src/proxy/telemetry/access_log/record.rs", "MAX_TEXT"),
    ("Key set refresh interval", time, "control/src/key_sets/schedule.rs", "REFRESH_INTERVAL"),
    ("Longest delay after a failed key set fetch", time, "control/src/key_sets/schedule.rs", "MAX_RETRY"),
    ("Concurrent key set fetches of one namespace", count, "control/src/key_sets/schedule.rs", "MAX_NAMESPACE_FETCHES"),
    ("Time for one key set fetch", time, "control/src/key_sets/provider.rs", "FETCH_TIMEOUT"),
    ("Discovery document or key set", size, "control/src/key_sets/client.rs", "MAX_DOCUMENT_BYTES"),
    ("Wait of one request for other peers' rate limit tokens", time, "dataplane/src/proxy/state/rate_limits.rs", "MAX_WAIT"),
    ("Keys of one rate limit on one peer", count, "dataplane/src/proxy/state/rate_limits.rs", "MAX_KEYS"),
    ("Rate limits with their own metrics", count, "dataplane/src/proxy/state/rate_limits/metrics.rs", "MAX_LIMIT_SERIES"),
    ("Token size", size, "identity/src/jwt.rs", "MAX_TOKEN_BYTES"),
    ("Keys in a key set", count, "identity/src/jwks.rs", "MAX_KEYS"),
    ("Wait for an unknown key", time, "dataplane/src/proxy/state/authentication.rs", "KEY_TIMEOUT"),
    ("Requests that wait for one key set", count, "dataplane/src/proxy/state/authentication.rs", "MAX_KEY_WAITERS"),
    ("Concurrent calls to an OIDC provider", count, "dataplane/src/proxy/state/authentication.rs", "MAX_PROVIDER_CALLS"),
    ("Call to an OIDC provider", time, "dataplane/src/proxy/filter/oidc/calls.rs", "PROVIDER_TIMEOUT"),
    ("Time to log in", time, "dataplane/src/proxy/filter/oidc/cookies.rs", "LOGIN_TIMEOUT"),
    ("Cookies of one session", count, "dataplane/src/proxy/filter/oidc/cookies.rs", "MAX_SESSION_COOKIES"),
    ("Wait for an ExternalAuth service", time, "dataplane/src/proxy/filter/external_auth/standard.rs", "AUTH_TIMEOUT"),
    ("Wait for a body that ExternalAuth forwards", time, "dataplane/src/proxy/filter/external_auth/standard.rs", "BODY_TIMEOUT"),
    ("Response body of an ExternalAuth service", size, "dataplane/src/proxy/filter/external_auth/standard.rs", "MAX_RESPONSE_BODY"),
    ("Wait for an error page from a Service", time, "dataplane/src/proxy/request/policy_page.rs", "PAGE_TIMEOUT"),
    ("Error page from a Service", size, "dataplane/src/proxy/request/policy_page.rs", "MAX_PAGE"),
    ("Health probes of one peer", count, "dataplane/src/proxy/state/health.rs", "MAX_PROBES"),
    ("Waiting spans of one Gateway", size, "dataplane/src/proxy/telemetry/spans/gateway.rs", "MAX_BATCH_BYTES"),
    ("Passwords or API keys of a RoutePolicy", size, "core/src/compile/route/policies/credentials.rs", "MAX_CREDENTIAL_BYTES"),
];

/// The rows whose values are fields of public defaults.
fn defaults() -> [(&'static str, Duration); 3] {
    let edge = EdgeConfig::default();
    [
        ("TLS handshake with a client", edge.handshake_timeout),
        ("Reading request headers", edge.header_timeout),
        ("Idle client connection", edge.idle_timeout),
    ]
}

fn count(value: u64) -> String {
    if value < 1000 { value.to_string() } else { format!("{},{:03}", count(value / 1000), value % 1000) }
}

fn size(bytes: u64) -> String {
    let (unit, name) = if bytes < 1 << 20 { (1024.0, "KiB") } else { (1024.0 * 1024.0, "MiB") };
    format!("{} {name}", bytes as f64 / unit)
}

fn time(nanoseconds: u64) -> String {
    let milliseconds = nanoseconds / 1_000_000;
    let units = [(365 * 24 * 3_600_000, "years"), (3_600_000, "h"), (1000, "s")];
    let (unit, name) = units.into_iter().find(|(unit, _)| milliseconds >= *unit).unwrap_or((1, "ms"));
    format!("{} {name}", milliseconds as f64 / unit as f64)
}

/// Evaluates products and shifts of numbers, durations and the constants of `file`.
fn evaluate(expression: &str, file: &str) -> Option<u64> {
    let expression = expression.trim();
    for (function, nanoseconds) in [("Duration::from_secs(", 1_000_000_000), ("Duration::from_millis(", 1_000_000)] {
        if let Some(argument) = expression.strip_prefix(function) {
            return Some(evaluate(argument.strip_suffix(')')?, file)? * nanoseconds);
        }
    }
    if let Some((left, right)) = expression.split_once("<<") {
        return Some(evaluate(left, file)? << evaluate(right, file)?);
    }
    if let Some((left, right)) = expression.split_once('*') {
        return Some(evaluate(left, file)? * evaluate(right, file)?);
    }
    if let Ok(number) = expression.trim_end_matches(".0").replace('_', "").parse() {
        return Some(number);
    }
    let (name, field) = expression.split_once('.').unwrap_or((expression, ""));
    let definition = file.split_once(&format!("const {name}: "))?.1.split_once('=')?.1.split_once(';')?.0;
    match field {
        "" => evaluate(definition, file),
        _ => evaluate(definition.split_once(&format!("{field}: "))?.1.split([',', '}']).next()?, file),
    }
}

#[test]
fn the_page_matches_the_constants() {
    let mut values = Vec::from(defaults().map(|(row, value)| (row, time(value.as_nanos().try_into().unwrap()))));
    for &(row, unit, path, name) in CONSTANTS {
        let value = evaluate(name, &source::read(format!("node/{path}")));
        values.push((row, unit(value.unwrap_or_else(|| panic!("cannot evaluate {name} in node/{path}")))));
    }
    let mut page = Page::open("limits.md");
    page.assert_lists("Limit", values.iter().map(|(row, _)| *row));
    for (row, value) in values {
        let first_cell = format!("\n| {row} |");
        let start = page.text.find(&first_cell).unwrap() + first_cell.len();
        let end = start + page.text[start..].find('|').unwrap();
        page.text.replace_range(start..end, &format!(" {value} "));
    }
    page.assert_current();
}
