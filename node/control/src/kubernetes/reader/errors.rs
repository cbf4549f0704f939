//! Interprets the errors of lists and watches.

use kube::runtime::watcher;

pub(super) fn is_not_found(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status)) => status.code == 404,
        _ => false,
    }
}

pub(super) fn is_forbidden(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => status.code == 403,
        watcher::Error::WatchError(status) => status.code == 403,
        _ => false,
    }
}

/// Whether the watch cannot resume at its version, so that a new list is needed.
pub(super) fn is_expired(error: &watcher::Error) -> bool {
    matches!(error, watcher::Error::WatchError(status) if status.code == 410)
}

/// Formats an error with its causes, which the messages of `kube` omit.
pub(in crate::kubernetes) fn explain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        // `kube` follows the API server's message with the debug form of the whole status.
        text = text.replace(&format!(" ({next:?})"), "");
        let more = next.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_explained_without_its_debug_form() {
        let status = kube::core::Status::failure("secrets is forbidden", "Forbidden");
        let text = explain(&watcher::Error::InitialListFailed(kube::Error::Api(Box::new(status))));
        assert!(text.contains("secrets is forbidden") && !text.contains('{'), "{text}");
    }
}
