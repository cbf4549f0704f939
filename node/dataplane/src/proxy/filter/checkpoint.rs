//! Undoes what the filters of one backend have done to an admitted request, so that another backend can get it.

use std::sync::Arc;

use http::{HeaderMap, request};
use meshgate_core::admission::Progress;
use meshgate_core::credential::{RedactedTarget, Withheld};
use meshgate_core::snapshot::Key;
use meshgate_core::template::Variable;

use super::request::FilteredRequest;
use super::upstream::UpstreamSettings;
use crate::proxy::state::authentication::Identity;

/// Everything of a request that the steps after the choice of a backend can change, except its body.
#[derive(Clone)]
pub(crate) struct Checkpoint<'a> {
    parts: request::Parts,
    hooks: [usize; 2],
    upstream: UpstreamSettings<'a>,
    identity: Identity,
    gateway_policy: Option<Arc<Key>>,
    progress: Progress<'a>,
    rewritten_path: Option<String>,
    rewritten_query: Option<String>,
    set_variables: Vec<(Variable, Vec<u8>)>,
    withheld: Withheld,
    redacted_target: Option<Box<RedactedTarget>>,
    removed_credentials: Option<Box<HeaderMap>>,
}

impl<'a> Checkpoint<'a> {
    /// The request's body hooks must have run.
    pub(crate) fn of(request: &FilteredRequest<'a>) -> Self {
        Checkpoint {
            parts: request.parts.clone(),
            hooks: request.hooks.position(),
            upstream: request.upstream.clone(),
            identity: request.identity.clone(),
            gateway_policy: request.gateway_policy.clone(),
            progress: request.progress,
            rewritten_path: request.rewritten_path.clone(),
            rewritten_query: request.rewritten_query.clone(),
            set_variables: request.set_variables.clone(),
            withheld: request.withheld.clone(),
            redacted_target: request.redacted_target.clone(),
            removed_credentials: request.removed_credentials.clone(),
        }
    }

    pub(crate) fn restore(&self, request: &mut FilteredRequest<'a>) {
        let saved = self.clone();
        *request.parts = saved.parts;
        request.hooks.rewind(saved.hooks);
        request.upstream = saved.upstream;
        request.identity = saved.identity;
        request.gateway_policy = saved.gateway_policy;
        request.progress = saved.progress;
        request.rewritten_path = saved.rewritten_path;
        request.rewritten_query = saved.rewritten_query;
        request.set_variables = saved.set_variables;
        request.withheld = saved.withheld;
        request.redacted_target = saved.redacted_target;
        request.removed_credentials = saved.removed_credentials;
    }
}
