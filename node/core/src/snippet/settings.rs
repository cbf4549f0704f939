//! Directives that tune nginx or become no rule, and whether leaving them out changes anything.

use super::Scope;
use super::headers::{Changes, MALFORMED};
use crate::sanitize::{HEADER_BYTES, LARGEST_HEAD};
use crate::snapshot::rules::Statement;

/// What it means to leave a directive out.
pub(super) enum Omission {
    /// Clients and pods notice nothing.
    Same,
    /// Something differs, but nobody gains access. The text says what.
    Differs(&'static str),
    /// It may restrict access.
    Unknown,
}

/// They tune buffers, connections or logs of nginx, or allow what meshgate allows anyway.
const TUNING: &str = "access_log aio chunked_transfer_encoding client_body_buffer_size client_body_in_single_buffer \
    client_body_timeout client_header_timeout directio error_log etag grpc_buffer_size grpc_connect_timeout \
    grpc_pass_header grpc_socket_keepalive http2_chunk_size http2_max_field_size http2_max_header_size \
    http2_push_preload keepalive_disable keepalive_requests \
    keepalive_time keepalive_timeout lingering_close lingering_time lingering_timeout log_not_found log_subrequest \
    output_buffers postpone_output proxy_buffer_size proxy_buffering proxy_buffers proxy_busy_buffers_size \
    proxy_connect_timeout proxy_headers_hash_bucket_size proxy_headers_hash_max_size proxy_http_version \
    proxy_max_temp_file_size proxy_pass_header proxy_request_buffering proxy_socket_keepalive proxy_ssl_session_reuse \
    proxy_temp_file_write_size reset_timedout_connection resolver resolver_timeout rewrite_log send_timeout sendfile \
    sendfile_max_chunk server_tokens ssl_buffer_size ssl_prefer_server_ciphers ssl_session_cache ssl_session_tickets \
    ssl_session_timeout tcp_nodelay tcp_nopush uninitialized_variable_warn";

/// With `off`, they describe what meshgate does.
const OFF: &str = "auth_basic auth_request autoindex modsecurity opentelemetry opentracing \
    port_in_redirect proxy_cache proxy_intercept_errors proxy_redirect proxy_ssl_verify server_name_in_redirect ssi \
    ssl_stapling ssl_stapling_verify ssl_verify_client underscores_in_headers";

/// ingress-nginx sets these in every location, so they have no effect in a `server` block.
const OVERRIDDEN: &str = "client_max_body_size proxy_cookie_domain proxy_cookie_path proxy_next_upstream \
    proxy_next_upstream_timeout proxy_next_upstream_tries proxy_read_timeout proxy_redirect proxy_send_timeout";

/// The starts of names that restrict nobody, and what happens without them.
const HARMLESS: [(&str, &str); 11] = [
    (
        "subs_filter add_before_body add_after_body charset source_charset override_charset",
        "only sub_filter edits responses",
    ),
    ("proxy_cache proxy_no_cache proxy_ignore_headers open_file_cache slice", "responses are not cached"),
    ("gzip brotli gunzip", "compression is set for the class, in the controller's ConfigMap"),
    ("error_page proxy_intercept_errors recursive_error_pages", "use the custom-http-errors annotation"),
    ("limit_rate", "response bandwidth is not limited"),
    ("opentelemetry opentracing", "tracing is configured per peer"),
    ("underscores_in_headers ignore_invalid_headers", "set underscoresInHeaders in the peers' configuration"),
    ("client_max_body_size", "use the proxy-body-size annotation"),
    (
        "proxy_read_timeout proxy_send_timeout grpc_read_timeout grpc_send_timeout proxy_next_upstream \
         grpc_next_upstream proxy_redirect proxy_cookie proxy_ssl_name proxy_ssl_server_name satisfy",
        "use the proxy-* or satisfy annotation for it",
    ),
    (
        "ssl_stapling ssl_early_data ssl_ecdh_curve ssl_ciphers proxy_ssl_protocols proxy_ssl_ciphers",
        "TLS uses meshgate's own settings",
    ),
    (
        "merge_slashes port_in_redirect server_name_in_redirect proxy_ignore_client_abort proxy_force_ranges \
         max_ranges add_trailer http2_push if_modified_since limit_req_status limit_conn_status",
        "meshgate has no such setting",
    ),
];

/// Judges a directive that is not in the grammar.
pub(super) fn omission(name: &str, args: &[&str], scope: Scope) -> Omission {
    let among = |names: &str| names.split(' ').any(|known| known == name);
    match (name, args) {
        ("proxy_pass_header", [header]) if header.eq_ignore_ascii_case("server") => {
            Omission::Differs("allow-backend-server-header in the controller's ConfigMap decides that")
        }
        ("proxy_ignore_headers", names) if names.iter().any(|it| it.eq_ignore_ascii_case("x-accel-redirect")) => {
            Omission::Differs("a class that replaces ingress-nginx follows X-Accel-Redirect within the namespace")
        }
        _ if among(TUNING) || scope == Scope::Server && among(OVERRIDDEN) => Omission::Same,
        (_, ["off"]) if among(OFF) => Omission::Same,
        ("client_max_body_size", ["0"]) | ("satisfy", ["all"]) | ("merge_slashes", ["on"]) => Omission::Same,
        ("proxy_pass_request_headers" | "proxy_pass_request_body", ["on"]) => Omission::Same,
        _ => {
            let known = HARMLESS.iter().find(|(starts, _)| starts.split(' ').any(|start| name.starts_with(start)));
            known.map_or(Omission::Unknown, |(_, instead)| Omission::Differs(instead))
        }
    }
}

/// Reads the directives that size the buffers for a request head. Returns `None` for any other.
pub(super) fn head_size(name: &str, args: &[&str], is_of_host: bool) -> Option<Changes> {
    if !matches!(name, "large_client_header_buffers" | "client_header_buffer_size") {
        return None;
    }
    let mut changes = Changes::default();
    match super::buffers(args) {
        None => changes.warning = Some(MALFORMED.to_owned()),
        Some(..=HEADER_BYTES) => {}
        Some(_) if !is_of_host => {
            changes.warning = Some("is ignored: it belongs in a server-snippet, outside any block".to_owned());
        }
        Some(bytes) => {
            changes.statements.push(Statement::HeadSize(bytes.min(LARGEST_HEAD)));
            changes.warning = (bytes > LARGEST_HEAD)
                .then(|| format!("applies only in part: a request head may have {} KiB", LARGEST_HEAD / 1024));
        }
    }
    Some(changes)
}
