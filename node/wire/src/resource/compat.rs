//! The four tags of the `ExternalAuth` message, which released peers expect. New options use a feature number instead.

use meshgate_core::snapshot::AuthOptions;
use meshgate_proto::snapshot as pb;
use pb::filter::Filter;

/// Chooses a tag that only the peers that enforce all of `options` know. The others close the rule.
pub(super) fn tag_external_auth(options: &AuthOptions, message: pb::ExternalAuth) -> Filter {
    if options.standard.is_some() {
        Filter::StandardExternalAuth(message)
    } else if !options.rules.is_empty() {
        Filter::ExternalAuthWithRules(message)
    } else if options.are_binding() {
        Filter::ExternalAuthWithOptions(message)
    } else {
        Filter::ExternalAuth(message)
    }
}
