//! Combines the RoutePolicies that cover a rule: restrictions add up, and the most specific value of each setting wins.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::policy_filters::{self, PolicyFilters};
use super::settings::{MergedSettings, SettingsLayer};
use crate::admission::plain::{is_plain_access, is_plain_filter};
use crate::header_value;
use crate::resource::{PolicySettings, RoutePolicy};
use crate::snapshot::{
    self, AccessRules, BackendSettings, Coding, CodingSettings, Compression, ErrorPage, Filter, Key, PolicyScope,
    ResponseDefaults, feature,
};
use crate::template::Template;

/// The default of `compression.codings`.
const DEFAULT_CODINGS: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];

/// The default of `compression.minSize`.
const DEFAULT_MIN_SIZE: u64 = 1024;

/// The settings that work without a map of the headers, besides `requestHeaders`.
const PLAIN_SETTINGS: [&str; 7] = [
    "timeouts.request",
    "timeouts.backendRequest",
    "timeouts.idle",
    "timeouts.send",
    "retry.attempts",
    "retry.codes",
    "retry.backoff",
];

/// The default of `compression.types`.
const DEFAULT_TYPES: &str = "text/html text/plain text/css text/csv text/javascript text/markdown text/xml \
                             application/javascript application/json application/ld+json application/manifest+json \
                             application/problem+json application/graphql-response+json application/xml \
                             application/xhtml+xml application/atom+xml application/rss+xml application/yaml \
                             application/wasm image/svg+xml image/x-icon font/otf font/ttf";

/// A RoutePolicy that covers a rule.
#[derive(Clone, Debug)]
pub struct AppliedPolicy {
    /// Its key.
    pub key: Key,
    /// What it is attached to. The index of a rule is always 0, so that rules can share this value.
    pub scope: PolicyScope,
    /// The policy. One that this peer does not have is broken and empty.
    pub policy: Arc<snapshot::RoutePolicy>,
}

/// What a table keeps of a RoutePolicy besides [`AppliedPolicy::policy`].
#[derive(Debug)]
pub(crate) struct PolicyDetails {
    /// All settings except the error pages, which are too large to store twice.
    pub(crate) settings: PolicySettings,
    pub(crate) access: AccessRules,
    pub(crate) needs: BTreeSet<u32>,
}

impl PolicyDetails {
    pub(crate) fn of(policy: &RoutePolicy) -> Self {
        let settings = PolicySettings { error_pages: Vec::new(), ..policy.settings.clone() };
        PolicyDetails { settings, access: policy.access.clone(), needs: policy.needs.clone() }
    }
}

/// A policy among those that are combined.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) applied: AppliedPolicy,
    pub(super) details: Arc<PolicyDetails>,
    /// Whether its filters run with the rule. Those of a listener filter have run before routing.
    pub(super) runs: bool,
}

/// Everything that decides the [`AppliedPolicies`] of a rule.
#[derive(Clone, Debug, Default)]
pub(super) struct Sources {
    /// From the lowest to the highest precedence. A policy may occur more than once.
    pub(super) policies: Vec<Source>,
    /// The listener has a filter that cannot be enforced.
    pub(super) broken: bool,
    /// The rule forwards connections or datagrams, to which no setting applies.
    pub(super) opaque: bool,
}

impl Sources {
    /// Whether both have the same versions of the same policies.
    pub(super) fn is_same(&self, other: &Sources) -> bool {
        let is_same = |(ours, theirs): (&Source, &Source)| {
            let (a, b) = (&ours.applied, &theirs.applied);
            Arc::ptr_eq(&a.policy, &b.policy) && (&a.key, a.scope, ours.runs) == (&b.key, b.scope, theirs.runs)
        };
        (self.broken, self.opaque, self.policies.len()) == (other.broken, other.opaque, other.policies.len())
            && self.policies.iter().zip(&other.policies).all(is_same)
    }

    /// The policies whose settings apply, from the lowest to the highest precedence.
    fn settings(&self) -> impl DoubleEndedIterator<Item = SettingsLayer<'_>> {
        self.policies.iter().filter(|_| !self.opaque).map(|Source { applied, details, .. }| SettingsLayer {
            policy: &applied.key,
            settings: &details.settings,
            body_limit: applied.policy.filters.iter().find_map(Filter::body_limit),
            has_exemptions: !details.access.exemptions.is_empty(),
        })
    }

    /// The error pages with their policies, in the order in which they are tried.
    pub(super) fn error_pages(&self) -> impl Iterator<Item = (&Key, &ErrorPage)> {
        let policies = self.policies.iter().filter(|_| !self.opaque).rev().map(|source| &source.applied);
        policies.flat_map(|it| it.policy.settings.error_pages.iter().map(move |page| (&it.key, page)))
    }
}

/// The combined policies of a rule. Rules with the same policies share one allocation.
#[derive(Debug)]
pub struct AppliedPolicies {
    /// The policies whose filters run, in that order: from the least to the most specific, each once.
    pub layers: Vec<AppliedPolicy>,
    /// The merged settings that are filters: compression, headers and balancing.
    pub settings: Vec<Filter>,
    /// The error pages. The first that covers a response is used.
    pub error_pages: Vec<ErrorPage>,
    /// The merged backend settings.
    pub backend: BackendSettings,
    /// A restriction cannot be enforced.
    pub(super) broken: bool,
    pub(super) sources: Sources,
    /// What they add to the rule's own filters.
    pub(super) added: PolicyFilters,
    /// The details of each layer.
    details: Vec<Arc<PolicyDetails>>,
    merged: MergedSettings,
}

impl AppliedPolicies {
    pub(super) fn combine(sources: Sources) -> Self {
        let mut layers: Vec<AppliedPolicy> = Vec::new();
        let mut of_layers = Vec::new();
        for Source { applied, details, .. } in sources.policies.iter().filter(|source| source.runs) {
            // A policy that ran twice would count each request twice.
            if layers.iter().all(|layer| layer.key != applied.key) {
                layers.push(applied.clone());
                of_layers.push(Arc::clone(details));
            }
        }
        let is_broken = |Source { applied: AppliedPolicy { policy, .. }, details, .. }: &Source| {
            let needs_http =
                feature::needs_http(&details.needs) || policy.filters.iter().any(Filter::needs_termination);
            policy.broken || sources.opaque && needs_http
        };
        let merged = MergedSettings::of(sources.settings());
        let backend = backend(&merged);
        let added = PolicyFilters::of(&merged);
        let request_headers = policy_filters::headers(&merged.request_headers);
        let is_unreadable = added.is_none() || request_headers.is_none();
        let settings = [
            request_headers.filter(|headers| !headers.is_empty()).map(Filter::RequestDefaults),
            compression(&merged).map(Filter::Compress),
            response_headers(&merged).map(|headers| Filter::ResponseDefaults(Box::new(headers))),
            backend.balancing.clone().map(Filter::Balancing),
        ];
        AppliedPolicies {
            layers,
            settings: settings.into_iter().flatten().collect(),
            error_pages: sources.error_pages().map(|(_, page)| page.clone()).collect(),
            backend,
            broken: is_unreadable || sources.broken || sources.policies.iter().any(is_broken),
            added: added.unwrap_or_default(),
            sources,
            details: of_layers,
            merged,
        }
    }

    /// Every setting of the policies. [`Action`](super::Action) has the timeouts and retries
    /// that include the rule's own.
    pub fn merged(&self) -> &MergedSettings {
        &self.merged
    }

    /// The access rules of the layer with this index.
    pub fn access(&self, layer: usize) -> &AccessRules {
        self.details.get(layer).map_or(AccessRules::none(), |policy| &policy.access)
    }

    /// The layers with their access rules.
    pub fn layers_with_access(&self) -> impl Iterator<Item = (&AppliedPolicy, &AccessRules)> {
        self.layers.iter().zip(self.details.iter().map(|policy| &policy.access))
    }

    /// The filters of all layers.
    pub(super) fn filters(&self) -> impl Iterator<Item = &Filter> {
        self.layers.iter().flat_map(|layer| &layer.policy.filters)
    }

    /// Whether all their filters and settings work without a map of the headers.
    pub(super) fn are_plain(&self) -> bool {
        // Without `..`, so that a new feature must be judged here. `backend` and `added` follow from `merged`.
        let AppliedPolicies {
            settings,
            error_pages,
            sources,
            merged,
            layers: _,
            backend: _,
            broken: _,
            added: _,
            details,
        } = self;
        error_pages.is_empty()
            && sources.policies.iter().all(|source| source.runs)
            && merged.names().all(|name| PLAIN_SETTINGS.contains(&name) || name.starts_with("requestHeaders["))
            && details.iter().all(|policy| is_plain_access(&policy.access))
            && self.filters().chain(settings).all(is_plain_filter)
    }
}

/// Compression that is disabled has no codings, so that it overrides that of an IngressClass.
fn compression(merged: &MergedSettings) -> Option<Compression> {
    let codings = merged.compression_codings.clone();
    let types = merged.compression_types.clone();
    match merged.compression_enabled {
        Some(false) => return Some(Compression::default()),
        None if codings.is_none() && types.is_none() && merged.compression_min_size.is_none() => return None,
        _ => {}
    }
    let codings = codings.unwrap_or_else(|| DEFAULT_CODINGS.to_vec());
    let min_length = merged.compression_min_size.unwrap_or(DEFAULT_MIN_SIZE);
    let types = types.unwrap_or_else(|| DEFAULT_TYPES.split_whitespace().map(str::to_owned).collect());
    let settings = |coding| {
        // Low levels, because compression runs on the threads that serve requests.
        let level = match coding {
            Coding::Zstd => 3,
            Coding::Brotli | Coding::Gzip => 4,
        };
        CodingSettings { coding, level, min_length, types: types.clone() }
    };
    Some(Compression { codings: codings.into_iter().map(settings).collect() })
}

fn response_headers(merged: &MergedSettings) -> Option<ResponseDefaults> {
    let mut set = policy_filters::headers(&merged.response_templates).unwrap_or_default();
    for (name, value) in &merged.response_headers {
        let text = value.as_ref().map(|value| String::from_utf8_lossy(value.as_bytes())).unwrap_or_default();
        set.push((name.clone(), Template::literal(&text)));
    }
    let hsts = merged.hsts.as_deref().filter(|value| !value.is_empty()).and_then(header_value::from_text);
    (!set.is_empty() || hsts.is_some()).then(|| ResponseDefaults { set, hsts, ..ResponseDefaults::default() })
}

fn backend(merged: &MergedSettings) -> BackendSettings {
    BackendSettings {
        balancing: merged.balancing.clone(),
        slow_start: merged.slow_start,
        health_check: merged.health_check.clone(),
        eject_after: merged.eject_after,
        eject_for: merged.eject_for,
        max_ejected_percent: merged.max_ejected_percent,
        max_requests_per_endpoint: merged.max_requests_per_endpoint,
    }
}
