//! Derives the fields of the access log from a controller's `log-format-upstream`.

use meshgate_core::log_fields::is_field;

/// Variables of nginx, and the fields that hold the same.
const FIELDS: &[(&str, &str)] = &[
    ("time_local time_iso8601 msec", "ts"),
    ("remote_addr proxy_protocol_addr the_real_ip", "src_ip"),
    ("request", "method path protocol"),
    ("request_method", "method"),
    ("uri request_uri", "path"),
    ("server_protocol", "protocol"),
    ("host http_host best_http_host server_name", "host"),
    ("status upstream_status", "status"),
    ("body_bytes_sent bytes_sent upstream_response_length", "resp_bytes"),
    ("request_length", "req_bytes"),
    ("request_time", "dur_us"),
    ("upstream_response_time upstream_header_time", "upstream_us"),
    ("upstream_addr", "dst"),
    ("proxy_upstream_name proxy_alternative_upstream_name service_name service_port", "backend"),
    ("namespace ingress_name", "route"),
    ("ssl_protocol", "tls_version"),
    ("ssl_server_name", "sni"),
    ("http_user_agent", "user_agent"),
    ("req_id request_id", "http_x_request_id"),
    ("proxy_add_x_forwarded_for full_x_forwarded_for", "http_x_forwarded_for"),
    ("scheme pass_access_scheme", "http_x_forwarded_proto"),
    ("hostname", "node"),
    ("opentelemetry_trace_id", "trace_id"),
];

/// What becomes of the variables in a format.
#[derive(Default)]
pub struct LogFields {
    /// The fields, in the order of the format, and `reason`.
    pub fields: Vec<String>,
    /// The variables that no field holds.
    pub missing: Vec<String>,
}

impl LogFields {
    pub fn of(format: &str) -> Self {
        let mut found = LogFields::default();
        for rest in format.split('$').skip(1) {
            let name = rest.trim_start_matches('{').chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_');
            let name = name.collect::<String>().to_ascii_lowercase();
            match FIELDS.iter().find(|(variables, _)| variables.split(' ').any(|variable| variable == name)) {
                Some((_, fields)) => fields.split(' ').for_each(|field| push_new(&mut found.fields, field)),
                None if name.starts_with("http_") && is_field(&name) => push_new(&mut found.fields, &name),
                None => push_new(&mut found.missing, &format!("${name}")),
            }
        }
        push_new(&mut found.fields, "reason");
        found
    }
}

fn push_new(list: &mut Vec<String>, item: &str) {
    if !list.iter().any(|known| known == item) {
        list.push(item.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_become_fields_once_and_credentials_never() {
        let found = LogFields::of(
            r#"{"at": "$time_iso8601", "r": "$request" ${request_method} $http_Referer $http_cookie $args}"#,
        );
        assert_eq!(found.fields, ["ts", "method", "path", "protocol", "http_referer", "reason"]);
        assert_eq!(found.missing, ["$http_cookie", "$args"]);
        assert!(FIELDS.iter().flat_map(|(_, fields)| fields.split(' ')).all(is_field));
    }
}
