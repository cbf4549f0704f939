//! Sets up logging and holds the metrics registry. Each component registers its own metrics, and this module encodes
//! them.

mod log_targets;
mod logs;
mod one_line;

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use meshgate_core::printable::needs_escape;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

pub use logs::{configured_log_filter, init_logs, set_log_level};

/// Content type of [`Telemetry::openmetrics`].
pub const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Content type of [`Telemetry::text`].
pub const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The process's metrics.
#[derive(Clone, Debug)]
pub struct Telemetry {
    registry: Arc<Mutex<Registry>>,
    /// The bytes of the last scrape.
    last_size: Arc<AtomicUsize>,
}

impl Telemetry {
    /// A registry with what every process exports.
    pub fn new(node: &str) -> Self {
        Self::for_build(node, "", "")
    }

    /// Like [`Self::new`], with the commit and the Cargo profile of the program.
    pub fn for_build(node: &str, commit: &str, profile: &str) -> Self {
        let mut registry = Registry::default();
        let labels = [("version", env!("CARGO_PKG_VERSION")), ("commit", commit), ("profile", profile), ("node", node)];
        let info = Info::new(Vec::from(labels.map(|(name, value)| (name, value.to_owned()))));
        // metrics.md#process: info by version, commit, profile, node
        let help = "Always 1. The labels identify the build and the node";
        registry.register("meshgate_build", help, info);
        registry.register_collector(Box::new(Process { started: unix_seconds() }));
        crate::limits::get().register(&mut registry);
        crate::memory::register(&mut registry);
        Telemetry { registry: Arc::new(Mutex::new(registry)), last_size: Arc::default() }
    }

    /// Lets a component register its metrics.
    pub fn register<T>(&self, with: impl FnOnce(&mut Registry) -> T) -> T {
        with(&mut self.registry.lock())
    }

    /// Encodes all metrics in the OpenMetrics text format. It reads atomics and never blocks the data path.
    ///
    /// # Errors
    /// A metric could not be encoded, which is a bug in the component that registered it.
    pub fn openmetrics(&self) -> Result<String, std::fmt::Error> {
        // With room for the last scrape and a little more, megabytes of text are not copied as they grow.
        let last = self.last_size.load(Ordering::Relaxed);
        let mut text = String::with_capacity(last + last / 8);
        let registry = self.registry.lock();
        prometheus_client::encoding::text::encode(&mut text, &registry)?;
        self.last_size.store(text.len(), Ordering::Relaxed);
        // Only label values can contain controls. The encoder escapes their quotes, backslashes and newlines, and the
        // format has no escape for anything else, so the rest becomes text such as `\u202e`.
        Ok(escape_controls(text, r"\\u"))
    }

    /// Encodes all metrics in Prometheus' older text format, for scrapers that do not ask for OpenMetrics.
    ///
    /// # Errors
    /// As [`Telemetry::openmetrics`].
    pub fn text(&self) -> Result<String, std::fmt::Error> {
        Ok(downgrade(&self.openmetrics()?))
    }
}

/// A family whose series for `labels` start at 0, so that `increase()` sees their first event.
pub fn at_zero<L: Clone + Eq + Hash>(labels: impl IntoIterator<Item = L>) -> Family<L, Counter> {
    let family = Family::<L, Counter>::default();
    for labels in labels {
        family.get_or_create_owned(&labels);
    }
    family
}

/// Replaces each control character and direction mark, apart from newlines, with `prefix` and four hexadecimal digits.
pub fn escape_controls(text: String, prefix: &str) -> String {
    // Without an early exit, this check is vectorized.
    if text.bytes().fold(true, |plain, byte| plain & matches!(byte, b' '..=b'~' | b'\n')) {
        return text;
    }
    let (mut escaped, mut copied) = (String::with_capacity(text.len()), 0);
    for (at, c) in text.char_indices().filter(|(_, c)| *c != '\n' && needs_escape(*c)) {
        escaped.push_str(&text[copied..at]);
        escaped.push_str(&format!("{prefix}{:04x}", u32::from(c)));
        copied = at + c.len_utf8();
    }
    escaped + &text[copied..]
}

/// Converts OpenMetrics to the older format. That has no `info` type, and names a family like its samples, so a
/// counter's family ends in `_total`.
fn downgrade(openmetrics: &str) -> String {
    let mut families: Vec<(&str, &str, &str)> = Vec::new();
    let mut text = String::with_capacity(openmetrics.len() + 4096);
    let mut help = ("", "");
    let mut rest = openmetrics;
    while !rest.is_empty() {
        // One comment, or all samples up to the next one.
        let end = if rest.starts_with('#') {
            rest.find('\n').map(|at| at + 1)
        } else {
            rest.match_indices('#').map(|(at, _)| at).find(|at| rest[..*at].ends_with('\n'))
        };
        let (piece, after) = rest.split_at(end.unwrap_or(rest.len()));
        let line = piece.strip_suffix('\n').unwrap_or(piece);
        rest = after;
        if let Some((name, words)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            help = (name, words);
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            let words = if help.0 == name { help.1 } else { "" };
            families.push((name, kind, words));
        } else if line.starts_with("# ") {
            // UNIT and EOF have no counterpart.
        } else {
            for (name, kind, words) in families.drain(..) {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", "counter"),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    kind => ("", kind),
                };
                text.push_str(&format!("# HELP {name}{suffix} {words}\n# TYPE {name}{suffix} {kind}\n"));
            }
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

fn unix_seconds() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// The conventional `process_*` metrics, read from /proc when scraped.
#[derive(Debug)]
struct Process {
    started: f64,
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let mut gauge = |name: &str, help: &str, unit: Option<&Unit>, value: f64| {
            let metric = ConstGauge::new(value);
            metric.encode(encoder.encode_descriptor(name, help, unit, metric.metric_type())?)
        };
        // metrics.md#process: gauge
        let help = "Start time of the process, as Unix time";
        gauge("process_start_time", help, Some(&Unit::Seconds), self.started)?;
        if let Some(bytes) = resident_bytes() {
            // metrics.md#process: gauge
            gauge("process_resident_memory", "Resident memory", Some(&Unit::Bytes), bytes)?;
        }
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            // metrics.md#process: gauge
            #[allow(clippy::cast_precision_loss, reason = "a count of descriptors is far below 2^52")]
            gauge("process_open_fds", "Open file descriptors", None, open.count() as f64)?;
        }
        if let Some(seconds) = cpu_seconds() {
            let metric = ConstCounter::new(seconds);
            // metrics.md#process: counter
            let help = "User and system CPU time";
            metric.encode(encoder.encode_descriptor(
                "process_cpu",
                help,
                Some(&Unit::Seconds),
                metric.metric_type(),
            )?)?;
        }
        Ok(())
    }
}

#[allow(clippy::cast_precision_loss, reason = "bytes of memory are far below 2^52")]
fn resident_bytes() -> Option<f64> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = statm.split_whitespace().nth(1)?.parse().ok()?;
    Some((pages * rustix::param::page_size() as u64) as f64)
}

#[allow(clippy::cast_precision_loss, reason = "clock ticks are far below 2^52")]
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The command name may hold spaces; fields are counted after its closing parenthesis.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) as f64 / rustix::param::clock_ticks_per_second() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_metrics_are_exported() {
        let text = Telemetry::new("node-a").openmetrics().unwrap();
        for name in
            ["process_resident_memory_bytes", "process_open_fds", "process_cpu_seconds_total", "meshgate_build_info"]
        {
            assert!(text.contains(name), "{name} is missing in\n{text}");
        }
    }

    #[test]
    fn a_label_value_stays_text() {
        let telemetry = Telemetry::new("a\"\\\n\r\x1b\u{202e}é");
        for text in [telemetry.openmetrics().unwrap(), telemetry.text().unwrap()] {
            assert!(text.contains(r#"node="a\"\\\n\\u000d\\u001b\\u202eé"} 1"#), "{text}");
        }
    }

    #[test]
    fn the_older_format_names_families_as_samples() {
        let open = "# HELP a_b Help of it.\n# TYPE a_b counter\n# UNIT a_b seconds\na_b_total 1\n# HELP c C.\n# TYPE c info\nc_info{v=\"#1\"} 1\n# EOF\n";
        let text = "# HELP a_b_total Help of it.\n# TYPE a_b_total counter\na_b_total 1\n# HELP c_info C.\n# TYPE c_info gauge\nc_info{v=\"#1\"} 1\n";
        assert_eq!(downgrade(open), text);
    }
}
