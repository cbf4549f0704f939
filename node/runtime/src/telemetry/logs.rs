//! The process's own log: its filter, which can change while the process runs, and its format.

use std::sync::OnceLock;

use tracing::Level;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use super::log_targets;
use super::one_line::OneLine;

const DEFAULT_FILTER: &str = "info";
/// The start of the target of every event of meshgate's crates.
const OWN_TARGETS: &str = "meshgate";

static LOG: OnceLock<Log> = OnceLock::new();

struct Log {
    /// The valid value of `MESHGATE_LOG`, or its default.
    configured: String,
    filter: reload::Handle<EnvFilter, Registry>,
}

/// Sets up logging to stderr. Does nothing if a subscriber is already installed, as in tests.
///
/// `MESHGATE_LOG` is an [`EnvFilter`] (default `info`), and `MESHGATE_LOG_FORMAT=json` selects JSON lines. Targets are
/// module paths and match by prefix, so `MESHGATE_LOG=meshgate=debug` selects all of meshgate's crates.
/// `meshgate_node` selects the crates of a peer, and a path such as `meshgate_node::tunnel` selects that component in
/// whichever crate it lives.
pub fn init_logs() {
    let wanted = std::env::var("MESHGATE_LOG").ok().filter(|filter| !filter.trim().is_empty());
    let invalid = wanted.clone().filter(|wanted| log_filter(wanted).is_none());
    let configured = wanted.filter(|_| invalid.is_none()).unwrap_or_else(|| DEFAULT_FILTER.to_owned());
    let (layer, filter) = reload::Layer::new(log_filter(&configured).unwrap_or_default());
    let subscriber = tracing_subscriber::registry().with(layer);
    let format = fmt::layer().with_writer(|| OneLine(std::io::stderr()));
    let installed = if std::env::var("MESHGATE_LOG_FORMAT").is_ok_and(|format| format.eq_ignore_ascii_case("json")) {
        subscriber.with(format.json()).try_init()
    } else {
        subscriber.with(format.with_ansi(false)).try_init()
    };
    // An error means that a subscriber is already installed.
    if installed.is_err() {
        return;
    }
    LOG.get_or_init(|| Log { configured, filter });
    if let Some(invalid) = invalid {
        tracing::warn!(
            "MESHGATE_LOG: {invalid:?} is not a log filter; use error, warn, info, debug or trace. Using info"
        );
    }
}

/// The filter that the process was started with. `None` if the log was not set up by [`init_logs`].
pub fn configured_log_filter() -> Option<&'static str> {
    LOG.get().map(|log| log.configured.as_str())
}

/// Sets the level of meshgate's own crates, or with `None` returns to the configured filter. Libraries keep their
/// levels, because their debug logs can quote headers and Secrets.
pub fn set_log_level(level: Option<Level>) {
    let Some(log) = LOG.get() else { return };
    let text = level.map_or_else(|| log.configured.clone(), |level| with_own_level(&log.configured, level));
    if let Some(filter) = log_filter(&text) {
        // This fails only after the subscriber has been dropped, and the global one never is.
        let _ = log.filter.reload(filter);
    }
}

/// Replaces all directives about meshgate's crates with one level.
fn with_own_level(configured: &str, level: Level) -> String {
    let others = configured.split(',').filter(|directive| !directive.trim().starts_with(OWN_TARGETS));
    Vec::from_iter(others.chain([format!("{OWN_TARGETS}={level}").as_str()])).join(",")
}

/// Levels of other programs. A filter would take each for the name of a crate, and turn off all other logs.
const NOT_LEVELS: [&str; 10] =
    ["warning", "err", "fatal", "critical", "notice", "information", "verbose", "all", "true", "on"];

/// The filter for a value of `MESHGATE_LOG`, if it is valid.
fn log_filter(configured: &str) -> Option<EnvFilter> {
    if configured.split(',').any(|directive| NOT_LEVELS.contains(&directive.trim().to_ascii_lowercase().as_str())) {
        return None;
    }
    // kube_client's logs can include a response body, which may be a Secret, so they stay off unless a directive names
    // them. Its callers log the failures without the body.
    EnvFilter::builder().parse(format!("kube_client=off,{}", log_targets::translate(configured))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kube_client_logs_only_when_it_is_named() {
        assert!(log_filter("debug").unwrap().to_string().contains("kube_client=off"));
        let named = log_filter("info,kube_client=debug").unwrap().to_string();
        assert!(named.contains("kube_client=debug") && !named.contains("kube_client=off"), "{named}");
    }

    #[test]
    fn a_mistaken_level_is_not_taken_for_a_crate() {
        for invalid in ["WARNING", "verbose,quinn=debug", "=not a filter="] {
            assert!(log_filter(invalid).is_none(), "{invalid}");
        }
        assert!(log_filter("warn,quinn").is_some());
    }

    #[test]
    fn a_temporary_level_replaces_the_directives_of_meshgate_and_no_others() {
        let filter = with_own_level("warn, meshgate_tunnel=error,quinn=info", Level::DEBUG);
        assert_eq!(filter, "warn,quinn=info,meshgate=DEBUG");
        assert!(log_filter(&filter).is_some());
    }
}
