//! The fields of a line of the access log, and the conversions that fill them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshgate_core::snapshot::Key;
use meshgate_core::table::{Denial, Table};
use meshgate_core::traffic_filter::Outcome;
use meshgate_identity::ClientCertificate;
use meshgate_tunnel::StreamIdCell;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use crate::proxy::origin::is_captured;
use crate::proxy::reason::{DENIED_BY_PEER, REVOKED};

/// The most bytes that are logged of one client-supplied value. It bounds the memory of the log's queue.
pub(crate) const MAX_TEXT: usize = 1_024;

/// One line of the access log: an HTTP request, a TCP or TLS connection, or a UDP flow.
///
/// The comments of its fields are written for users, because the reference is generated from them.
#[derive(Clone, Debug, Serialize)]
pub struct Record {
    /// Unix time in seconds, with microseconds. For a request, the time at which its headers arrived. For a connection
    /// or flow, the time at which it ended.
    pub ts: f64,
    /// `http`, `tcp`, `tls` or `udp`.
    pub kind: &'static str,
    /// Node of the peer that wrote the line.
    pub node: Arc<str>,
    /// `gateway` for traffic through a Gateway, `source` for captured traffic from a pod.
    pub reporter: &'static str,
    /// Gateway as `namespace/name`. For captured traffic, the Service that the client called.
    pub gateway: String,
    /// Name of the listener.
    pub listener: String,
    /// Matching route or Ingress, as `namespace/name`. Empty if none matched.
    pub route: String,
    /// Index of the matching rule, from 0.
    pub rule: Option<usize>,
    /// Chosen Service and port, as `namespace/name:port`, or `invalid` if the reference does not resolve.
    pub backend: Option<String>,
    /// HTTP method.
    pub method: String,
    /// Requested host. For a connection or flow that an EgressPolicy has checked, the name that the pod looked up.
    pub host: String,
    /// Requested path, normalized and before any rewrite. The query is left out, because it may contain secrets.
    pub path: String,
    /// HTTP status of the response. 0 if the client left before there was one, and for connections and flows.
    pub status: u16,
    /// Microseconds from the request headers to the end of the response. For a connection or flow, its time in this
    /// process. After an upgrade, the next process logs the remaining time and bytes.
    pub dur_us: u64,
    /// The part of `ttfb_us` spent in meshgate, not waiting for backends.
    pub proxy_us: u64,
    /// Microseconds spent waiting for response headers from backends, over all attempts. For a connection or flow, the
    /// time to reach the pod.
    pub upstream_us: u64,
    /// Microseconds from the request headers to the response headers. For a connection or flow, the time to reach the
    /// pod.
    pub ttfb_us: u64,
    /// Bytes read of the request body. For a connection or flow, all bytes from the client.
    pub req_bytes: BodyBytes,
    /// Bytes of the response body. For a connection or flow, all bytes to the client.
    pub resp_bytes: u64,
    /// Attempts after the first.
    pub retries: u32,
    /// Client address. Behind a [trusted proxy](../guides/addresses.md#preserve-client-addresses), the address that the
    /// proxy reports.
    pub src_ip: IpAddr,
    /// Client's pod as `namespace/name`, if known.
    pub src_pod: Option<String>,
    /// Service account of the client's pod, as `namespace/name`. This is its identity in the mesh.
    pub src_workload: Option<String>,
    /// Client certificate, if the listener verified one. It has the `subject`, the first eight alternative `names` (DNS
    /// names, URIs and email addresses), and the `sha256` of its DER encoding in hexadecimal.
    pub client_cert: Option<Arc<ClientCertificate>>,
    /// Address and port of the last endpoint that was tried.
    pub dst: Option<SocketAddr>,
    /// The name of the endpoint's pod, without its namespace.
    pub dst_pod: Option<Arc<str>>,
    /// Service account of the endpoint's pod, as `namespace/name`, if known.
    pub dst_workload: Option<String>,
    /// The endpoint's node.
    pub dst_node: Option<Arc<str>>,
    /// `local` for a pod on this node, `tunnel` for one reached through its node's peer, `direct` if its node has no
    /// peer, `fallback` if that peer is down.
    pub via: Option<&'static str>,
    /// The tunnel stream that carried the traffic: the ID of its connection (`conn`) and its number (`stream`). The
    /// other peer's debug log has these IDs too. Null for traffic that began in an earlier process.
    #[serde(serialize_with = "stream")]
    pub tunnel: Option<StreamIdCell>,
    /// `HTTP/1.1`, `HTTP/2.0` or `HTTP/3.0`. For a connection or flow, `TCP`, `TLS` or `UDP`.
    pub protocol: &'static str,
    /// `1.2` or `1.3`, if meshgate terminated TLS.
    pub tls_version: Option<&'static str>,
    /// Server name in the client's TLS handshake.
    pub sni: Option<String>,
    /// `ok` or another [reason](reasons.md).
    pub reason: &'static str,
    /// The log level and the policy decision.
    #[serde(flatten)]
    pub judged: LogOutcome,
    /// Epoch of the configuration that routed the traffic.
    pub epoch: u64,
    /// Revision of the configuration that routed the traffic.
    pub rev: u64,
    /// W3C trace ID of the request.
    pub trace_id: Option<String>,
    /// Parent span ID that the backend received: meshgate's span if it created one, otherwise the client's.
    pub span_id: Option<String>,
    /// The `User-Agent` header.
    pub user_agent: Option<String>,
}

impl Record {
    pub(super) fn outcome(&self) -> Outcome<'_> {
        let mut outcome = Outcome::default();
        outcome.status = self.status;
        outcome.level = self.judged.level;
        outcome.method = &self.method;
        outcome.duration = Duration::from_micros(self.dur_us);
        outcome
    }
}

/// The outcome of a request, as fields that are easy to filter by.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct LogOutcome {
    /// `error` if meshgate or a backend failed, `warn` if a policy denied the traffic, otherwise `info`.
    pub level: &'static str,
    /// `denied` if the check of a network policy, an AuthorizationPolicy or an EgressPolicy failed, `audited` if an EgressPolicy in
    /// audit mode would deny the traffic, otherwise `allowed`.
    pub decision: &'static str,
    /// Kind of the policy that denied the traffic, if this peer knows it: `NetworkPolicy`, `ClusterNetworkPolicy`,
    /// `AuthorizationPolicy` or `EgressPolicy`.
    pub policy: Option<&'static str>,
}

impl LogOutcome {
    /// Derives the outcome from a `reason` value. `failed` means that the mesh or a backend is at fault.
    pub fn by(reason: &str, failed: bool) -> Self {
        let denial = Denial::named(reason);
        if denial.is_some() || matches!(reason, DENIED_BY_PEER | REVOKED) {
            return LogOutcome { level: "warn", decision: "denied", policy: denial.and_then(Denial::policy) };
        }
        LogOutcome { level: if failed { "error" } else { "info" }, decision: "allowed", policy: None }
    }
}

/// The `reporter` field. Only the peer that holds the client's connection writes a line.
pub fn reporter(gateway: &Key) -> &'static str {
    if is_captured(gateway) { "source" } else { "gateway" }
}

/// Serializes the IDs of the tunnel stream.
fn stream<S: Serializer>(carriage: &Option<StreamIdCell>, serializer: S) -> Result<S::Ok, S::Error> {
    let Some(stream) = carriage.as_ref().and_then(StreamIdCell::stream) else { return serializer.serialize_none() };
    let mut map = serializer.serialize_map(Some(2))?;
    map.serialize_entry("conn", &stream.connection.to_string())?;
    map.serialize_entry("stream", &stream.number)?;
    map.end()
}

/// Bytes of a body, counted as they are read.
#[derive(Clone, Debug, Default)]
pub struct BodyBytes(pub Arc<AtomicU64>);

impl Serialize for BodyBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0.load(Ordering::Relaxed))
    }
}

/// Converts a client-supplied value for logging: cuts it to 1,024 bytes and makes it valid UTF-8. The writer escapes
/// control characters and direction marks.
pub fn text(bytes: &[u8]) -> String {
    let bytes = bytes.get(..MAX_TEXT).unwrap_or(bytes);
    // The lossy conversion alone is several times slower for valid text.
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned)
}

/// The pod with this address, as `namespace/name`.
pub fn pod_of(table: &Table, address: IpAddr) -> Option<String> {
    let (pod, _) = table.workload(address)?;
    Some(format!("{}/{}", pod.namespace, pod.name))
}

/// The trace ID and span ID of a `traceparent` header (W3C Trace Context 3.2.2), if it is valid.
pub fn trace(parent: &[u8]) -> Option<(String, String)> {
    let mut parts = parent.split(|byte| *byte == b'-');
    let (version, id, span) = (parts.next()?, parts.next()?, parts.next()?);
    let hexadecimal =
        |part: &[u8], length| part.len() == length && part.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let is_set = |part: &[u8]| part.iter().any(|byte| *byte != b'0');
    let valid = hexadecimal(version, 2) && version != b"ff" && hexadecimal(id, 32) && hexadecimal(span, 16);
    (valid && is_set(id) && is_set(span)).then(|| (text(id), text(span)))
}

/// Unix time in seconds, with microseconds.
pub fn timestamp(time: SystemTime) -> f64 {
    let micros = time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_clients_send_is_cut_and_made_text() {
        assert_eq!(text(&[b'a'; 5_000]).len(), MAX_TEXT);
        assert_eq!(text(b"a\xffb"), "a\u{fffd}b");
        let encoded = serde_json::to_string(&text(b"a\r\n\x1b[31m")).unwrap();
        assert_eq!(encoded, r#""a\r\n\u001b[31m""#);
    }

    #[test]
    fn a_trace_is_known_by_a_valid_parent_only() {
        let id = "0af7651916cd43dd8448eb211c80319c";
        let parent = |version: &str, id: &str, span: &str| trace(format!("{version}-{id}-{span}-01").as_bytes());
        let span = "b7ad6b7169203331";
        assert_eq!(parent("00", id, span), Some((id.to_owned(), span.to_owned())));
        let zeros = "0".repeat(32);
        for (version, id, span) in [
            ("ff", id, "b7ad6b7169203331"),
            ("00", zeros.as_str(), "b7ad6b7169203331"),
            ("00", id, "0000000000000000"),
            ("00", "0AF7651916CD43DD8448EB211C80319C", "b7ad6b7169203331"),
            ("00", "0af7", "b7ad6b7169203331"),
        ] {
            assert_eq!(parent(version, id, span), None, "{version} {id} {span}");
        }
        assert_eq!(trace(b""), None);
    }
}
