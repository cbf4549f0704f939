//! The fields that a Gateway can choose for the access log lines of its requests.

use http::HeaderName;
use http::header::{AUTHORIZATION, COOKIE, PROXY_AUTHORIZATION};

/// The fields that a line has by default.
pub const DEFAULT_FIELDS: &str = "ts kind level status reason decision policy policy_name node reporter method host path \
    user_agent protocol tls_version sni trace_id span_id src_ip src_pod src_workload client_cert gateway listener route rule \
    backend epoch rev dst dst_pod dst_workload dst_node via retries tunnel req_bytes resp_bytes dur_us ttfb_us \
    upstream_us proxy_us";

/// The request header that a field such as `http_x_request_id` stands for. Those with credentials cannot be logged.
pub fn header_of(field: &str) -> Option<HeaderName> {
    let name = field.strip_prefix("http_")?;
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    let name = HeaderName::try_from(name.replace('_', "-")).ok().filter(|_| is_plain)?;
    (![AUTHORIZATION, COOKIE, PROXY_AUTHORIZATION].contains(&name)).then_some(name)
}

/// Whether a field can be chosen.
pub fn is_field(field: &str) -> bool {
    DEFAULT_FIELDS.split_whitespace().chain(["standby"]).any(|known| known == field) || header_of(field).is_some()
}
