//! Parses one YAML document into a JSON value, within fixed resource limits.

use serde_json::Value;

/// Parses one document.
///
/// # Errors
/// The text is not valid YAML, has a duplicate key, or exceeds a limit.
pub(super) fn parse(text: &str) -> Result<Value, serde_saphyr::Error> {
    let options = serde_saphyr::options! {
        // The library's default limits suit small documents only. The file size limit also bounds the input.
        budget: serde_saphyr::budget! {
            max_events: 20_000_000,
            max_nodes: 10_000_000,
            max_documents: 1,
            max_total_scalar_bytes: 64 << 20,
            max_depth: 100,
            max_aliases: 10_000,
            max_anchors: 10_000,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: 100_000 },
        // YAML 1.2: a host or header value `no` is a string.
        strict_booleans: true,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options)
}
