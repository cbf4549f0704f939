//! The `URLRewrite` filter, and an Ingress's `rewrite-target` and `upstream-vhost`.

use meshgate_core::filter::apply_rewrite;
use meshgate_core::snapshot::Rewrite;

use super::request::FilteredRequest;
use crate::proxy::local_reply::{self, LocalReply};

pub(super) fn apply(rewrite: &Rewrite, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    // A backend's rewrite starts from the result of the rule's.
    let path = request.rewritten_path.as_deref().unwrap_or(&request.routed.canonical.path);
    let decoded =
        request.routed.gateway_plan.and_then(|plan| plan.path_to_rewrite(path, request.routed.matched.path()));
    let path = decoded.as_deref().unwrap_or(path);
    let rewritten = apply_rewrite(rewrite, path, request.routed.matched.path(), &mut request.parts.headers);
    if let Some(path) = rewritten.map_err(local_reply::refused)? {
        request.rewritten_path = Some(path);
    }
    Ok(())
}
