//! Keeps `MESHGATE_LOG` filters working that name a module by its `meshgate_node::` path.
//!
//! A log target is a module path, so it changes when a module moves. Operators' filters must not have to follow.

/// The crate that operators' filters name.
const ROOT: &str = "meshgate_node";

/// Paths below [`ROOT`], and the targets under which they log. A module that logs needs a row when it moves.
const ALIASES: &[(&str, &str)] = &[
    ("app::glue", "meshgate_node::app::adapters"),
    ("app::member", "meshgate_node::app::enrollment"),
    ("app::on_cluster", "meshgate_node::app::discovery"),
    ("capture", "meshgate_dataplane::capture"),
    ("cluster", "meshgate_replica::gossip"),
    ("config", "meshgate_config"),
    ("demo", "meshgate_demo"),
    ("drain", "meshgate_runtime::drain"),
    ("edge", "meshgate_dataplane::edge"),
    ("edge::tls::clients", "meshgate_dataplane::edge::tls::client_auth"),
    ("edge::tls::offer", "meshgate_dataplane::edge::tls::listener"),
    ("h1", "meshgate_http::h1"),
    ("http2", "meshgate_http::http2"),
    ("identity", "meshgate_identity"),
    ("join", "meshgate_identity::join"),
    ("proxy", "meshgate_dataplane::proxy"),
    ("proxy::attempt", "meshgate_dataplane::proxy::upstream::attempt"),
    ("proxy::forward", "meshgate_dataplane::proxy::upstream::attempts"),
    ("proxy::host", "meshgate_dataplane::proxy::inbound::pod_host"),
    ("proxy::judge", "meshgate_dataplane::proxy::policy::authorization"),
    ("proxy::pool", "meshgate_dataplane::proxy::transport::pool"),
    ("proxy::secure", "meshgate_dataplane::proxy::transport::tls"),
    ("proxy::source", "meshgate_dataplane::proxy::inbound::source"),
    ("proxy::upgrade", "meshgate_dataplane::proxy::transport::upgrade"),
    ("reconcile", "meshgate_control"),
    ("reconcile::kube", "meshgate_control::kubernetes"),
    ("reconcile::kube::reader::named", "meshgate_control::kubernetes::reader::by_name"),
    ("relay", "meshgate_http::relay"),
    ("replicate", "meshgate_replica::replicate"),
    ("replicate::store::small", "meshgate_replica::replicate::store::small_files"),
    ("seats", "meshgate_runtime::conn_limit"),
    ("telemetry", "meshgate_runtime::telemetry"),
    ("timer", "meshgate_runtime::timer"),
    ("tunnel", "meshgate_tunnel"),
    ("tunnel::host", "meshgate_tunnel::inbound"),
    ("tunnel::speakers", "meshgate_tunnel::principals"),
    ("turn", "meshgate_runtime::coop"),
    ("watchdog", "meshgate_runtime::watchdog"),
];

/// Returns `filter` preceded by a copy of each `meshgate_node` directive for every target that it stands for.
pub(super) fn translate(filter: &str) -> String {
    let mut directives: Vec<(&str, &str)> = filter
        .split(',')
        .map(str::trim)
        .map(|directive| directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len())))
        .collect();
    // Of two directives for one target the later wins, so the more specific ones and the operator's own come last.
    directives.sort_by_key(|(target, _)| target.len());
    let copies = directives
        .into_iter()
        .flat_map(|(target, rest)| targets_for(target).into_iter().map(move |target| target + rest));
    copies.chain([filter.to_owned()]).collect::<Vec<_>>().join(",")
}

/// Returns the targets that a directive's `target` stands for, besides itself.
fn targets_for(target: &str) -> Vec<String> {
    let Some(path) = target.strip_prefix(ROOT).map(|rest| rest.trim_start_matches("::")) else { return Vec::new() };
    if path.is_empty() {
        // Whole crates, so that any directive for a module in them is more specific.
        let crates = ALIASES.iter().filter_map(|(_, current)| current.split("::").next());
        return crates.map(str::to_owned).collect();
    }
    let enclosing = ALIASES.iter().filter(|(alias, _)| path.starts_with(alias)).max_by_key(|(alias, _)| alias.len());
    match enclosing {
        Some((alias, current)) => vec![path.replacen(alias, current, 1)],
        // Targets match by prefix, so `meshgate_node::re` selects several modules.
        None => {
            let matching = ALIASES.iter().filter(|(alias, _)| alias.starts_with(path) && !alias.contains("::"));
            matching.map(|(_, current)| (*current).to_owned()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    /// Returns the most verbose level that `filter` enables for `target`.
    fn level(filter: &str, target: &str) -> Option<Level> {
        let targets: Targets = translate(filter).parse().unwrap();
        let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
        levels.into_iter().find(|level| targets.would_enable(target, level))
    }

    #[test]
    fn the_root_selects_every_crate_of_the_node() {
        for target in ALIASES.iter().map(|(_, current)| *current).chain(["meshgate_node::admin"]) {
            assert_eq!(level("meshgate_node=debug", target), Some(Level::DEBUG), "{target}");
            assert_eq!(level("meshgate=debug", target), Some(Level::DEBUG), "{target}");
        }
        assert_eq!(level("meshgate_node=debug", "meshgate_core::table"), None);
    }

    #[test]
    fn a_path_selects_its_module_and_no_other() {
        for (path, selected, other) in [
            ("tunnel", "meshgate_tunnel::peers", "meshgate_control"),
            ("edge::listen", "meshgate_dataplane::edge::listen", "meshgate_dataplane::edge::serve"),
            ("tunnel::host", "meshgate_tunnel::inbound", "meshgate_tunnel::peers"),
            ("reconcile::kube::lease", "meshgate_control::kubernetes::lease", "meshgate_control::elect"),
            ("app", "meshgate_node::app::discovery", "meshgate_node::admin"),
            ("re", "meshgate_replica::replicate", "meshgate_replica::gossip"),
        ] {
            let filter = format!("warn,meshgate_node::{path}=trace");
            assert_eq!((level(&filter, selected), level(&filter, other)), (Some(Level::TRACE), Some(Level::WARN)));
        }
    }

    #[test]
    fn the_more_specific_directive_wins_in_any_order() {
        for specific in ["meshgate_node::tunnel=warn", "meshgate_tunnel=warn"] {
            for filter in [format!("meshgate_node=debug,{specific}"), format!("{specific},meshgate_node=debug")] {
                assert_eq!(level(&filter, "meshgate_tunnel::peers"), Some(Level::WARN), "{filter}");
                assert_eq!(level(&filter, "meshgate_control"), Some(Level::DEBUG), "{filter}");
            }
        }
    }

    #[test]
    fn spans_and_other_directives_are_preserved() {
        assert_eq!(translate("info,kube_client=off"), "info,kube_client=off");
        assert_eq!(translate("meshgate_node::demo[a]=info"), "meshgate_demo[a]=info,meshgate_node::demo[a]=info");
        assert_eq!(translate("meshgate_node::demo"), "meshgate_demo,meshgate_node::demo");
    }
}
