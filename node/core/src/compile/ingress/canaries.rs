//! Canary Ingresses, which take a share of the requests for the paths of a main Ingress. A canary has no resource of
//! its own: its rules go into the main Ingress's resource.

use std::collections::BTreeSet;

use crate::compile::codes;
use crate::compile::diagnostics::status::{ACCEPTED, RESOLVED_REFS, condition_false, condition_true, status};
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::members::{self, IngressEntry, member};
use crate::compile::ingress_class::paths::host;
use crate::compile::matching::regexes::RegexValidator;
use crate::compile::objects::attached;
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::route::routes::RouteOutput;
use crate::compile::world::World;
use crate::intent::{Canary, IngressPath};
use crate::object::{Ingress, Meta, ObjectKind, ObjectStatus};
use crate::route_regex::RegexContext;
use crate::snapshot::{Backend, BackendTarget, HostPattern, Key, Rule, StringMatch, ValueMatch};

/// Returns the canary of a main Ingress's path, and its backend. A canary gets no requests if its backend does not
/// resolve, or if a RoutePolicy restricts it: only the policies of the main Ingress are enforced.
pub(crate) fn of<'a>(
    world: &'a World,
    class: &ClassState,
    meta: &Meta,
    path: &IngressPath,
) -> Option<(&'a Canary, BackendTarget)> {
    let canaries = on(world, class, meta, &host(path));
    let (canary, ingress, own) = canaries.into_iter().find_map(|(meta, ingress)| {
        let own = ingress.paths.iter().find(|own| own.is_same(path))?;
        Some((meta, ingress, own))
    })?;
    if attached::is_restricted(&world.objects, &canary.object) {
        return None;
    }
    let from = (ObjectKind::Ingress, &*meta.object.namespace);
    let target =
        backends::resolve_external(world, from, &own.backend, ReferenceStyle::Ingress, &class.external).ok()?;
    Some((ingress.options.canary.as_ref()?, target))
}

/// Returns the canaries on a host from the Ingress's own namespace. Other namespaces must not divert its requests.
fn on<'a>(world: &'a World, class: &ClassState, meta: &Meta, host: &HostPattern) -> Vec<IngressEntry<'a>> {
    let here = class.canaries(host).filter(|key| key.namespace == meta.object.namespace);
    here.filter_map(|key| member(&world.objects, &key)).collect()
}

/// Expands a path's rule with its canary. The header matches give the added rules precedence over the original.
///
/// A canary is always the second backend. One with the weight 0 still gets its sessions, and the first one also gets the
/// requests of a canary without pods.
pub(crate) fn share(rule: Rule, canary: &Canary, target: BackendTarget, regexes: &mut RegexValidator) -> Vec<Rule> {
    let split = |main_weight: u32, canary_weight: u32| {
        let mut split = rule.clone();
        if canary_weight > 0 || rule.session.is_some() {
            split.backends.iter_mut().for_each(|backend| backend.weight = main_weight);
            split.backends.push(Backend { target: target.clone(), weight: canary_weight, filters: Vec::new() });
        }
        split
    };
    let mut rules = Vec::new();
    let mut add = |name: &str, value: StringMatch, mut rule: Rule| {
        for one in &mut rule.matches {
            one.headers.push(ValueMatch { name: name.to_owned(), value: value.clone() });
        }
        rules.push(rule);
    };
    // nginx does not tell `_` from `-` in the name of a header.
    let spellings = |name: &String| BTreeSet::from([name.clone(), name.replace('_', "-")]);
    for (name, value) in
        canary.header.iter().flat_map(|(name, value)| spellings(name).into_iter().map(move |it| (it, value)))
    {
        match value {
            Some(value) if problem(value, regexes).is_none() => add(&name, value.clone(), split(0, 1)),
            Some(_) => {}
            None => {
                add(&name, StringMatch::Exact("always".to_owned()), split(0, 1));
                add(&name, StringMatch::Exact("never".to_owned()), split(1, 0));
            }
        }
    }
    if let Some(name) = &canary.cookie {
        let says = |word| StringMatch::Regex(format!("(?:^|;) *{}={word} *(?:;|$)", regex_syntax::escape(name)));
        add("cookie", says("always"), split(0, 1));
        add("cookie", says("never"), split(1, 0));
    }
    rules.push(split(canary.total.saturating_sub(canary.weight), canary.weight));
    rules
}

fn problem(value: &StringMatch, regexes: &mut RegexValidator) -> Option<String> {
    match value {
        StringMatch::Exact(_) => None,
        StringMatch::Regex(pattern) => regexes.problem(pattern, RegexContext::Value),
    }
}

/// Returns the findings and status of a canary.
pub(crate) fn validate(
    world: &World,
    class: &ClassState,
    gateway: Key,
    regexes: &mut RegexValidator,
    meta: &Meta,
    ingress: &Ingress,
) -> RouteOutput {
    let mut unit = RouteOutput::default();
    let mut unresolved = None;
    let from = (ObjectKind::Ingress, &*meta.object.namespace);
    for path in &ingress.paths {
        let resolved = backends::resolve_external(world, from, &path.backend, ReferenceStyle::Ingress, &class.external);
        if let Err(problem) = resolved {
            let field = format!("{}.backend{}", path.field, problem.field);
            unit.findings.push(problem.code.at(&meta.object, field, problem.message.clone()));
            unresolved.get_or_insert((problem.reason, problem.message));
        }
        let message = unused(world, class, meta, path);
        unit.findings.extend(message.map(|message| codes::CANARY_UNUSED.at(&meta.object, &path.field, message)));
    }
    if let Some((_, Some(value))) = ingress.options.canary.as_ref().and_then(|canary| canary.header.as_ref())
        && let Some(problem) = problem(value, regexes)
    {
        let field = "metadata.annotations[\"nginx.ingress.kubernetes.io/canary-by-header-pattern\"]";
        let message = format!("the regular expression is invalid: {problem}; no header selects the canary");
        unit.findings.push(codes::REGEX_INVALID.at(&meta.object, field, message));
    }
    let resolved = match unresolved {
        Some((reason, message)) => condition_false("", RESOLVED_REFS, reason, message),
        None => condition_true("", RESOLVED_REFS, "ResolvedRefs"),
    };
    let status = status(meta, None, vec![condition_true("", ACCEPTED, "Accepted"), resolved]);
    let borrowed = members::is_borrowed(&world.objects, &class.meta, ingress);
    unit.status = (!borrowed).then_some(ObjectStatus { gateway: Some(gateway), ..status });
    unit
}

/// Returns a message if a canary's path gets no requests.
fn unused(world: &World, class: &ClassState, meta: &Meta, path: &IngressPath) -> Option<String> {
    let host = host(path);
    let canaries = on(world, class, meta, &host);
    let first = canaries.iter().find(|(_, other)| other.paths.iter().any(|other| other.is_same(path)));
    if let Some((other, _)) = first.filter(|(other, _)| other.object != meta.object) {
        return Some(format!("{} is an older canary for the same host and path; only one is used", other.object));
    }
    let mains = class.mains(&host).filter(|key| key.namespace == meta.object.namespace);
    let mut mains = mains.filter_map(|key| member(&world.objects, &key));
    let found = mains.any(|(_, main)| main.paths.iter().any(|other| other.is_same(path)));
    (!found).then(|| {
        let message = "no other Ingress in this namespace and class has the same host, path and pathType, so this \
            canary gets no requests";
        message.to_owned()
    })
}
