//! The filters of `ListRoutes`, which lists this peer's routing table.

use meshgate_core::snapshot::HostPattern;
use meshgate_core::table::RouteLine;
use meshgate_proto::admin as pb;
use meshgate_wire::admin_messages::is_meant;

/// Whether a line passes the request's filters.
pub(super) fn wanted(line: &RouteLine, request: &pb::ListRoutesRequest) -> bool {
    let by_host = request.host.is_empty() || covers(&line.host, &request.host.to_ascii_lowercase());
    let by_namespace = request.namespace.is_empty() || *line.route.namespace == *request.namespace;
    by_host && by_namespace && is_meant(&line.gateway, &request.gateway)
}

/// Whether `host` matches the pattern, or is the pattern's own text.
fn covers(pattern: &HostPattern, host: &str) -> bool {
    pattern.to_string() == host || pattern.covers(&HostPattern::Exact(host.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_filtered_as_they_are_served() {
        let wildcard = HostPattern::Wildcard("example.com".into());
        let one = HostPattern::WildcardOneLabel("example.com".into());
        for (pattern, host, expected) in [
            (&wildcard, "a.b.example.com", true),
            (&one, "a.b.example.com", false),
            (&one, "a.example.com", true),
            (&wildcard, "example.com", false),
            (&wildcard, "*.example.com", true),
            (&wildcard, "aexample.com", false),
            (&HostPattern::Any, "x", true),
            (&HostPattern::Exact("x".into()), "y", false),
        ] {
            assert_eq!(covers(pattern, host), expected, "{pattern} {host}");
        }
    }
}
