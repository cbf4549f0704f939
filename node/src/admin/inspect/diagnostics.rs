//! `GetDiagnostics`: one node's metrics and configuration, for a bug report.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;

use super::{InspectService, Inspector, MAX_REPORT_BYTES, NODE_DIAGNOSTICS};
use crate::admin::edits::unix_ms;

/// How long the node may take to respond.
const DIAGNOSTICS_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's diagnostics. A part that fails is replaced by a comment.
pub(super) fn report(inspector: &Inspector, (): &()) -> pb::GetDiagnosticsResponse {
    let metrics = inspector.telemetry.text().unwrap_or_else(|_| "# a metric could not be encoded\n".to_owned());
    pb::GetDiagnosticsResponse {
        node: inspector.state.context.node.to_string(),
        metrics: shorten(&metrics, MAX_REPORT_BYTES),
        configuration: inspector.config.to_redacted_yaml().unwrap_or_else(|error| format!("# {error}\n")),
        now_ms: unix_ms(SystemTime::now()),
        missing: Vec::new(),
    }
}

pub(super) async fn get(service: &InspectService, node: &NodeName) -> pb::GetDiagnosticsResponse {
    let report = service.fan_out.ask(node, NODE_DIAGNOSTICS, Bytes::new(), DIAGNOSTICS_TIMEOUT).await;
    report.unwrap_or_else(|error| pb::GetDiagnosticsResponse {
        node: node.to_string(),
        missing: vec![error.of(node)],
        ..Default::default()
    })
}

/// Cuts the largest metric families short, so that the others are complete and the samples fit in `limit` bytes.
fn shorten(metrics: &str, limit: usize) -> String {
    let starts = metrics.match_indices("\n# HELP ").map(|(at, _)| at + 1);
    let bounds: Vec<usize> = std::iter::once(0).chain(starts).chain([metrics.len()]).collect();
    let families: Vec<&str> = bounds.windows(2).map(|pair| &metrics[pair[0]..pair[1]]).collect();
    let mut share = limit;
    while families.iter().map(|family| family.len().min(share)).sum::<usize>() > limit {
        share -= share.div_ceil(16);
    }
    let mut text = String::with_capacity(metrics.len().min(limit));
    for family in families {
        if family.len() <= share {
            text.push_str(family);
            continue;
        }
        let end = family.as_bytes()[..share].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        text.push_str(&family[..end]);
        text.push_str(&format!("# {} more lines are omitted\n", family[end..].lines().count()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_families_are_shortened() {
        let family = |name: &str, samples: usize| format!("# HELP {name} x\n{}", format!("{name} 1\n").repeat(samples));
        let metrics = [family("first", 3), family("larg\u{e9}", 1000), family("last", 3)].concat();
        assert_eq!(shorten(&metrics, metrics.len()), metrics);
        let short = shorten(&metrics, 1000);
        assert!(short.starts_with(&family("first", 3)) && short.ends_with(&family("last", 3)), "{short}");
        let kept = short.lines().filter(|line| *line == "larg\u{e9} 1").count();
        assert!(short.len() < 1050 && short.contains(&format!("\n# {} more lines", 1000 - kept)), "{short}");
    }
}
