//! The access log: one JSON line for each request, connection or flow, written by a dedicated thread. If the disk is
//! slow, lines are dropped and counted; a request never waits.

use std::io::{self, BufWriter, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshgate_core::snapshot::Key;
use meshgate_core::table::{Denial, Table};
use meshgate_identity::ClientCertificate;
use meshgate_runtime::telemetry::escape_controls;
use meshgate_tunnel::StreamIdCell;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use super::log_selection::Selection;
use crate::proxy::origin::is_captured;
use crate::proxy::reason::{DENIED_BY_PEER, REVOKED};

/// The most lines that may wait for the writer.
const QUEUE: usize = 8_192;

/// How long the writer lets lines gather after a write. A writer that waits on the queue would be woken, by a system
/// call, for nearly every line.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// The most bytes in one write.
const WRITE_BYTES: usize = 64 * 1024;

/// The most bytes that are logged of one client-supplied value. With [`QUEUE`], this bounds the queue's memory.
pub(crate) const MAX_TEXT: usize = 1_024;

/// The destination of the access log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// Disabled. Requests do no work for the log.
    #[default]
    Off,
    /// The standard error stream.
    Stderr,
    /// Appended to a file.
    File(PathBuf),
}

/// The sending side of the log. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AccessLog {
    queue: Option<SyncSender<Line>>,
    dropped: Arc<AtomicU64>,
}

/// A line that waits for the writer.
#[derive(Debug, Serialize)]
struct Line {
    #[serde(flatten)]
    record: Box<Record>,
    /// The policy that has decided, as `namespace/name`.
    policy_name: Option<String>,
    #[serde(skip)]
    selection: Option<Box<Selection>>,
}

/// The receiving side of the log. Its owner runs it on a dedicated thread.
pub struct AccessLogWriter {
    queue: Receiver<Line>,
    output: Box<dyn Write + Send>,
}

/// One line of the access log: an HTTP request, a TCP or TLS connection, or a UDP flow.
#[derive(Clone, Debug, Serialize)]
pub struct Record {
    /// Unix time in seconds, with microseconds: when an HTTP request arrived, or when a connection or flow ended.
    pub ts: f64,
    /// The kind of traffic: `http`, `tcp`, `tls` or `udp`.
    pub kind: &'static str,
    /// The node that served the client and wrote this line.
    pub node: Arc<str>,
    /// `gateway` for traffic to a Gateway, or `source` for traffic that was captured from a pod on this node.
    pub reporter: &'static str,
    /// The Gateway as `namespace/name`. For captured traffic, the Service that the client dialled.
    pub gateway: String,
    /// The name of the listener.
    pub listener: String,
    /// The matching route as `namespace/name`. Empty if no route matched.
    pub route: String,
    /// The index of the matching rule in the route, from 0.
    pub rule: Option<usize>,
    /// The chosen backend Service as `namespace/name:port`, or `invalid` if it does not resolve.
    pub backend: Option<String>,
    /// The HTTP method. Empty for connections and flows.
    pub method: String,
    /// The requested host. Empty for connections and flows.
    pub host: String,
    /// The normalized path before any rewrite. The query is left out because it may contain secrets.
    pub path: String,
    /// The HTTP status. 0 if the client left before the response, and for connections and flows.
    pub status: u16,
    /// Microseconds from the request head to the end of the response, or the lifetime of a connection or flow.
    pub dur_us: u64,
    /// Microseconds spent in the proxy until the response head, excluding the time spent waiting for backends.
    pub proxy_us: u64,
    /// Microseconds spent waiting for response heads from backends, over all attempts. For a connection or flow, the
    /// time to reach a pod.
    pub upstream_us: u64,
    /// Microseconds from the request head to the response head. For a connection or flow, the time to reach a pod.
    pub ttfb_us: u64,
    /// Bytes of the request body that were read, or bytes from the client on a connection or flow.
    pub req_bytes: BodyBytes,
    /// Bytes of the response body, or bytes to the client on a connection or flow.
    pub resp_bytes: u64,
    /// The number of retries after the first attempt.
    pub retries: u32,
    /// The client's IP address, as reported by trusted proxies if there are any.
    pub src_ip: IpAddr,
    /// The client's pod as `namespace/name`, if the client is a known pod.
    pub src_pod: Option<String>,
    /// The service account of the client's pod as `namespace/name`. This is its mesh identity.
    pub src_workload: Option<String>,
    /// The client's certificate, if the listener verified one.
    pub client_cert: Option<Arc<ClientCertificate>>,
    /// The address and port of the last endpoint that was tried.
    pub dst: Option<SocketAddr>,
    /// The endpoint's pod.
    pub dst_pod: Option<Arc<str>>,
    /// The service account of the endpoint's pod as `namespace/name`, if known.
    pub dst_workload: Option<String>,
    /// The endpoint's node.
    pub dst_node: Option<Arc<str>>,
    /// How the endpoint was reached: `local` (on this node), `tunnel`, `direct` (its node has no peer) or `fallback`
    /// (directly, because its peer is unavailable).
    pub via: Option<&'static str>,
    /// The tunnel connection (`conn`) and stream (`stream`) that carried the traffic. The other node uses the same IDs.
    #[serde(serialize_with = "stream")]
    pub tunnel: Option<StreamIdCell>,
    /// The client's protocol: `HTTP/1.1`, `HTTP/2.0` or `HTTP/3.0`. For a connection or flow, the listener's protocol.
    pub protocol: &'static str,
    /// The TLS version, if TLS is terminated here.
    pub tls_version: Option<&'static str>,
    /// The server name (SNI) of the TLS handshake.
    pub sni: Option<String>,
    /// `ok`, or the cause of the failure or local reply.
    pub reason: &'static str,
    /// The log level and the policy decision.
    #[serde(flatten)]
    pub judged: LogOutcome,
    /// The epoch of the routing table that was used.
    pub epoch: u64,
    /// The revision of the routing table that was used.
    pub rev: u64,
    /// The trace ID from the request's `traceparent` header (W3C Trace Context).
    pub trace_id: Option<String>,
    /// The parent span ID that was sent to the backend: the proxy's own span if it recorded one, else the client's.
    pub span_id: Option<String>,
    /// The `User-Agent` header.
    pub user_agent: Option<String>,
}

/// The outcome of a request, as fields that are easy to filter by.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct LogOutcome {
    /// `error` if the mesh or a backend failed, `warn` if a policy denied the traffic, else `info`.
    pub level: &'static str,
    /// The policy decision: `allowed` or `denied`.
    pub decision: &'static str,
    /// The kind of policy that denied the traffic, if this peer knows it.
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

impl AccessLog {
    /// Opens the log. The writer is `None` for [`AccessLogTarget::Off`].
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(target: &AccessLogTarget) -> io::Result<(AccessLog, Option<AccessLogWriter>)> {
        let output: Box<dyn Write + Send> = match target {
            AccessLogTarget::Off => return Ok((AccessLog::default(), None)),
            AccessLogTarget::Stderr => Box::new(io::stderr()),
            AccessLogTarget::File(path) => Box::new(std::fs::OpenOptions::new().create(true).append(true).open(path)?),
        };
        let (log, writer) = AccessLog::to(output);
        Ok((log, Some(writer)))
    }

    /// Creates a log that goes to `output`.
    pub fn to(output: Box<dyn Write + Send>) -> (AccessLog, AccessLogWriter) {
        let (sender, queue) = sync_channel(QUEUE);
        (AccessLog { queue: Some(sender), dropped: Arc::default() }, AccessLogWriter { queue, output })
    }

    /// Whether the log is enabled.
    pub fn on(&self) -> bool {
        self.queue.is_some()
    }

    /// Queues a line, or drops it if the queue is full.
    pub fn write(&self, record: Box<Record>) {
        self.write_selected(record, None, None);
    }

    /// The same with the policy that has decided, and perhaps only some fields.
    pub(crate) fn write_selected(
        &self,
        record: Box<Record>,
        policy: Option<Arc<Key>>,
        selection: Option<Box<Selection>>,
    ) {
        let policy_name = policy.map(|policy| format!("{}/{}", policy.namespace, policy.name));
        if let Some(queue) = &self.queue
            && queue.try_send(Line { record, policy_name, selection }).is_err()
        {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Registers the counter of dropped lines.
    pub fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(DroppedLinesCollector(Arc::clone(&self.dropped))));
    }

    /// The number of dropped lines.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

/// Exports the number of dropped lines at each scrape.
#[derive(Debug)]
struct DroppedLinesCollector(Arc<AtomicU64>);

impl Collector for DroppedLinesCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let dropped = ConstCounter::new(self.0.load(Ordering::Relaxed));
        let help = "Access log lines dropped because the output could not keep up";
        let descriptor = encoder.encode_descriptor("meshgate_access_log_dropped", help, None, dropped.metric_type())?;
        dropped.encode(descriptor)
    }
}

impl AccessLogWriter {
    /// Writes until every [`AccessLog`] is dropped. This blocks, so call it on a dedicated thread.
    pub fn run(self) {
        let mut output = BufWriter::with_capacity(WRITE_BYTES, self.output);
        while let Ok(first) = self.queue.recv() {
            write_line(&mut output, &first);
            while let Ok(line) = self.queue.try_recv() {
                write_line(&mut output, &line);
            }
            // Ignore errors: a full disk must only lose lines.
            let _ = output.flush();
            std::thread::sleep(WRITE_INTERVAL);
        }
    }
}

fn write_line(output: &mut impl Write, line: &Line) {
    let json = line.selection.as_ref().map_or_else(|| serde_json::to_string(line), |selection| selection.to_json(line));
    if let Ok(json) = json {
        // JSON allows some characters in a string that a terminal or log viewer would act on.
        let _ = output.write_all((escape_controls(json, r"\u") + "\n").as_bytes());
    }
}

/// Unix time in seconds, with microseconds.
pub fn timestamp(time: SystemTime) -> f64 {
    let micros = time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
    micros as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use meshgate_core::printable::needs_escape;

    use super::*;

    fn record() -> Box<Record> {
        Box::new(Record {
            ts: timestamp(UNIX_EPOCH + std::time::Duration::from_micros(1_500_000)),
            kind: "http",
            node: "n1".into(),
            reporter: "gateway",
            gateway: "default/web".into(),
            listener: "http".into(),
            route: "default/shop".into(),
            rule: Some(0),
            backend: Some("default/shop:80".into()),
            method: "GET".into(),
            host: "shop.example".into(),
            path: "/a\"b\n{}".into(),
            status: 200,
            dur_us: 10,
            proxy_us: 3,
            upstream_us: 5,
            ttfb_us: 8,
            req_bytes: BodyBytes::default(),
            resp_bytes: 7,
            retries: 0,
            src_ip: IpAddr::from([127, 0, 0, 1]),
            src_pod: None,
            src_workload: None,
            client_cert: None,
            dst: None,
            dst_pod: None,
            dst_workload: None,
            dst_node: None,
            via: Some("local"),
            tunnel: None,
            protocol: "HTTP/1.1",
            tls_version: None,
            sni: None,
            reason: "ok",
            judged: LogOutcome::default(),
            epoch: 1,
            rev: 2,
            trace_id: None,
            span_id: None,
            user_agent: None,
        })
    }

    #[test]
    fn lines_are_json_and_one_line_each() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let (log, writer) = AccessLog::open(&AccessLogTarget::File(path.clone())).unwrap();
        log.write(record());
        log.write(record());
        drop(log);
        writer.unwrap().run();
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!(text.lines().count(), 2);
        let line: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        assert_eq!(line["path"], "/a\"b\n{}");
        assert_eq!(line["ts"], 1.5);
        let mut choices: Vec<&str> = meshgate_core::log_fields::DEFAULT_FIELDS.split_whitespace().collect();
        let mut fields: Vec<&str> = line.as_object().unwrap().keys().map(String::as_str).collect();
        choices.sort_unstable();
        fields.sort_unstable();
        assert_eq!(choices, fields);
    }

    #[test]
    fn controls_and_direction_marks_are_escaped_and_read_back_unchanged() {
        for path in [('\0'..='\u{3000}').collect::<String>(), "\x7f".to_owned()] {
            let mut output = Vec::new();
            let record = Box::new(Record { path: path.clone(), ..*record() });
            write_line(&mut output, &Line { record, selection: None, policy_name: None });
            let line = String::from_utf8(output).unwrap();
            assert!(!line.strip_suffix('\n').unwrap().chars().any(needs_escape));
            assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["path"], path);
        }
    }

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

    #[test]
    fn a_writer_that_is_behind_costs_lines_and_counts_them() {
        let (log, _writer) = AccessLog::open(&AccessLogTarget::Stderr).unwrap();
        for _ in 0..QUEUE + 3 {
            log.write(record());
        }
        assert_eq!(log.dropped(), 3);
    }
}
