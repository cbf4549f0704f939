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
use meshgate_core::traffic_filter::{Outcome, OutcomeFilter};
use meshgate_identity::ClientCertificate;
use meshgate_runtime::telemetry::escape_controls;
use meshgate_tunnel::StreamIdCell;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use super::log_file::{LogFile, Output};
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
    queue: Option<SyncSender<Message>>,
    dropped: Arc<AtomicU64>,
    filter: Option<Arc<OutcomeFilter>>,
}

/// What the writer is asked to do.
#[derive(Debug)]
enum Message {
    Write(Line),
    Reopen,
}

/// A line that waits for the writer.
#[derive(Debug, Serialize)]
struct Line {
    #[serde(flatten)]
    record: Box<Record>,
    /// The policy whose rule allowed or denied the traffic, as `namespace/name`. If no rule matched, the first of those
    /// that select the pod or Gateway. A NetworkPolicy is named only if it denies.
    policy_name: Option<String>,
    /// Why the request has moved to a standby: `no_endpoints`, `unresolved`, `unhealthy` or `unreachable`. Other lines
    /// lack this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    standby: Option<&'static str>,
    #[serde(skip)]
    selection: Option<Box<Selection>>,
}

/// The receiving side of the log. Its owner runs it on a dedicated thread.
pub struct AccessLogWriter {
    queue: Receiver<Message>,
    output: Output,
    dropped: Arc<AtomicU64>,
}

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
    /// Requested host.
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
    fn outcome(&self) -> Outcome<'_> {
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
    /// `denied` if a NetworkPolicy or AuthorizationPolicy check failed, otherwise `allowed`.
    pub decision: &'static str,
    /// Kind of the policy that denied the traffic, if this peer knows it: `NetworkPolicy` or `AuthorizationPolicy`.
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
        let output = match target {
            AccessLogTarget::Off => return Ok((AccessLog::default(), None)),
            AccessLogTarget::Stderr => Output::Stream(Box::new(io::stderr())),
            AccessLogTarget::File(path) => Output::File(LogFile::open(path)?),
        };
        let (log, writer) = AccessLog::to_output(output);
        Ok((log, Some(writer)))
    }

    /// Creates a log that goes to `output`.
    pub fn to(output: Box<dyn Write + Send>) -> (AccessLog, AccessLogWriter) {
        AccessLog::to_output(Output::Stream(output))
    }

    fn to_output(output: Output) -> (AccessLog, AccessLogWriter) {
        let (sender, queue) = sync_channel(QUEUE);
        let log = AccessLog { queue: Some(sender), ..AccessLog::default() };
        let writer = AccessLogWriter { queue, output, dropped: Arc::clone(&log.dropped) };
        (log, writer)
    }

    /// Keeps only the lines that `filter` matches.
    #[must_use]
    pub fn with_filter(self, filter: Option<OutcomeFilter>) -> Self {
        AccessLog { filter: filter.map(Arc::new), ..self }
    }

    /// Makes the writer open the log's path again, after the lines that are queued, if its file has been moved.
    pub fn reopen(&self) {
        // With a full queue the writer is busy, and then it notices a moved file by itself.
        let _ = self.queue.as_ref().map(|queue| queue.try_send(Message::Reopen));
    }

    /// Whether the log is enabled.
    pub fn on(&self) -> bool {
        self.queue.is_some()
    }

    /// Queues a line, or drops it if the queue is full.
    pub fn write(&self, record: Box<Record>) {
        self.write_selected(record, None, None, None);
    }

    /// Like [`AccessLog::write`], with the policy that has decided and the cause of a move, and perhaps only some fields.
    pub(crate) fn write_selected(
        &self,
        record: Box<Record>,
        policy: Option<Arc<Key>>,
        standby: Option<&'static str>,
        selection: Option<Box<Selection>>,
    ) {
        if self.filter.as_ref().is_some_and(|filter| !filter.matches(&record.outcome(), rand::random)) {
            return;
        }
        let policy_name = policy.map(|policy| format!("{}/{}", policy.namespace, policy.name));
        if let Some(queue) = &self.queue
            && queue.try_send(Message::Write(Line { record, policy_name, standby, selection })).is_err()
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
        // metrics.md#process: counter
        let help = "Access log lines dropped because the output could not keep up, or could not be written";
        let descriptor = encoder.encode_descriptor("meshgate_access_log_dropped", help, None, dropped.metric_type())?;
        dropped.encode(descriptor)
    }
}

impl AccessLogWriter {
    /// Writes until every [`AccessLog`] is dropped. This blocks, so call it on a dedicated thread.
    pub fn run(self) {
        let mut output = BufWriter::with_capacity(WRITE_BYTES, self.output);
        while let Ok(first) = self.queue.recv() {
            output.get_mut().follow_path(false);
            let mut taken = 0;
            for message in std::iter::once(first).chain(self.queue.try_iter()).take(QUEUE) {
                taken += 1;
                match message {
                    Message::Write(line) => {
                        self.dropped.fetch_add(write_line(&mut output, &line).is_err().into(), Ordering::Relaxed);
                    }
                    Message::Reopen => {
                        let _ = output.flush();
                        output.get_mut().follow_path(true);
                    }
                }
            }
            // A full disk must only lose lines. What is buffered stays, so no line is cut in two.
            if let Err(error) = output.flush() {
                meshgate_runtime::warn_throttled!(
                    "cannot write the access log; further lines are dropped and counted: {error}"
                );
            }
            if taken < QUEUE {
                std::thread::sleep(WRITE_INTERVAL);
            }
        }
    }
}

fn write_line(output: &mut impl Write, line: &Line) -> io::Result<()> {
    let json = line.selection.as_ref().map_or_else(|| serde_json::to_string(line), |selection| selection.to_json(line));
    // JSON allows some characters in a string that a terminal or log viewer would act on.
    output.write_all((escape_controls(json?, r"\u") + "\n").as_bytes())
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
            write_line(&mut output, &Line { record, selection: None, policy_name: None, standby: None }).unwrap();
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
    fn lines_that_a_full_disk_loses_are_counted() {
        let (log, writer) = AccessLog::open(&AccessLogTarget::File("/dev/full".into())).unwrap();
        (0..1_000).for_each(|_| log.write(record()));
        let dropped = Arc::clone(&log.dropped);
        drop(log);
        writer.unwrap().run();
        let buffered = WRITE_BYTES / serde_json::to_string(&record()).unwrap().len();
        assert!((1_000 - buffered..1_000).contains(&(dropped.load(Ordering::Relaxed) as usize)));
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
