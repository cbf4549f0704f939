//! The access log: one JSON line for each request, connection or flow, written by a dedicated thread. If the disk is
//! slow, lines are dropped and counted; a request never waits.

mod record;

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use meshgate_core::snapshot::{Key, Kind};
use meshgate_core::traffic_filter::OutcomeFilter;
use meshgate_runtime::telemetry::escape_controls;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use serde::Serialize;

pub(crate) use self::record::MAX_TEXT;
pub use self::record::{BodyBytes, LogOutcome, Record, pod_of, reporter, text, timestamp, trace};
use super::log_file::{LogFile, Output};
use super::log_selection::Selection;

/// The most lines that may wait for the writer.
const QUEUE: usize = 8_192;

/// How long the writer lets lines gather after a write. A writer that waits on the queue would be woken, by a system
/// call, for nearly every line.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// The most bytes in one write.
const WRITE_BYTES: usize = 64 * 1024;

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

/// The name of a policy in logs and taps.
pub(super) fn policy_name(policy: &Key) -> String {
    if policy.namespace.is_empty() { policy.name.to_string() } else { format!("{}/{}", policy.namespace, policy.name) }
}

/// A line that waits for the writer.
#[derive(Debug, Serialize)]
struct Line {
    #[serde(flatten)]
    record: Box<Record>,
    /// The policy whose rule allowed or denied the traffic, as `namespace/name`, or as `name` for a ClusterNetworkPolicy.
    /// If no rule matched, the first of those that select the pod or Gateway. A NetworkPolicy or ClusterNetworkPolicy is
    /// named only if it denies.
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
        mut record: Box<Record>,
        policy: Option<Arc<Key>>,
        standby: Option<&'static str>,
        selection: Option<Box<Selection>>,
    ) {
        if self.filter.as_ref().is_some_and(|filter| !filter.matches(&record.outcome(), rand::random)) {
            return;
        }
        if let (Some(kind), Some(policy)) = (&mut record.judged.policy, &policy)
            && matches!(policy.kind, Kind::CLUSTER_NETWORK_POLICY | Kind::EGRESS_POLICY)
        {
            *kind = policy.kind.name();
        }
        let policy_name = policy.as_deref().map(policy_name);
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

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::time::UNIX_EPOCH;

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
