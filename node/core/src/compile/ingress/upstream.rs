//! Builds an Ingress's filters for error pages, load balancing, retries, mirrors and response rewriting. None of them
//! restricts access, so one that cannot be built is reported and left out.

use std::sync::Arc;
use std::time::Duration;

use crate::compile::codes;
use crate::compile::ingress_class::classes::ClassState;
use crate::compile::ingress_class::default_backend;
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::world::World;
use crate::intent::{BackendRef, IngressOptions, MirrorOptions, PortRef, cluster_service};
use crate::object::{Finding, Meta, ObjectKind};
use crate::snapshot::{
    Authorities, BackendTarget, Balancing, ErrorBackend, ErrorPages, ExternalTarget, Failover, Filter, Mirror,
    ResponseRewrite, Timeouts,
};

/// The defaults of ingress-nginx.
const DEFAULT_TRIES: u32 = 3;
const DEFAULT_SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The filters that all rules of an Ingress share.
pub(super) struct UpstreamFilters(Vec<Filter>);

impl UpstreamFilters {
    pub(super) fn new(
        world: &World,
        class: &ClassState,
        (meta, options): (&Meta, &IngressOptions),
        findings: &mut Vec<Finding>,
    ) -> Self {
        let field = |name: &str| format!("metadata.annotations[\"nginx.ingress.kubernetes.io/{name}\"]");
        let upstream = &options.upstream;
        let own = upstream.default_backend.as_ref().and_then(|name| {
            let report =
                |why: String| findings.push(codes::DEFAULT_BACKEND.at(&meta.object, field("default-backend"), why));
            default_backend::resolve(&world.objects, &meta.object.namespace, name).map_err(report).ok()
        });
        let mut filters = error_filters(world, class, options, own);
        filters.extend(upstream.mirror.as_ref().and_then(|mirror| {
            let report = |why: String| {
                let message = format!("{why}; no request is mirrored, so it is ignored");
                findings.push(codes::MIRROR_TARGET.at(&meta.object, field("mirror-target"), message));
            };
            let target = mirror_target(world, class, meta, mirror).map_err(report).ok()?;
            let request = Some(Box::new(mirror.request.clone()));
            Some(Filter::Mirror(Mirror { target, denominator: 1, numerator: 1, request }))
        }));
        // As in ingress-nginx, cookie affinity replaces every other way of balancing.
        let balancing = upstream.balancing.clone().filter(|how| *how != Balancing::LeastLoaded);
        filters.extend(balancing.filter(|_| options.session.is_none()).map(Filter::Balancing));
        let (on, tries, within) =
            (&upstream.next_upstream, upstream.next_upstream_tries, upstream.next_upstream_timeout);
        if on.is_some() || tries.is_some() || within.is_some() {
            let (on, within) = (on.clone().unwrap_or_default(), within.unwrap_or_default());
            filters.push(Filter::Failover(Failover { on, tries: tries.unwrap_or(DEFAULT_TRIES), within }));
        }
        if upstream.response != ResponseRewrite::default() {
            filters.push(Filter::ResponseRewrite(Box::new(upstream.response.clone())));
        }
        UpstreamFilters(filters)
    }

    /// The filters for a rule with this backend.
    pub(super) fn of<'a>(&'a self, backend: &'a BackendRef) -> impl Iterator<Item = Filter> {
        self.0.iter().cloned().map(move |mut filter| {
            let named: &mut ErrorBackend = match &mut filter {
                Filter::ErrorPages(errors) => &mut errors.pages,
                Filter::Fallback(fallback) => fallback,
                _ => return filter,
            };
            named.service_name.clone_from(&backend.name);
            named.service_port = match &backend.port {
                Some(PortRef::Number(number)) => number.to_string(),
                Some(PortRef::Name(name)) => name.clone(),
                None => String::new(),
            };
            filter
        })
    }
}

/// The timeouts of an Ingress's rules. A read timeout alone leaves the send timeout at its default.
pub(super) fn timeouts(declared: Timeouts) -> Timeouts {
    Timeouts { send: declared.send.or(declared.idle.map(|_| DEFAULT_SEND_TIMEOUT)), ..declared }
}

/// The default backend of a class, if it has a usable one.
pub(super) fn class_backend(world: &World, class: &ClassState) -> Option<BackendTarget> {
    let named = class.parameters.default_backend.as_ref()?;
    default_backend::resolve(&world.objects, &named.namespace, &named.name).ok()
}

/// The fallback and the error pages. `own` is the Ingress's `default-backend`, which comes before the class's.
fn error_filters(
    world: &World,
    class: &ClassState,
    options: &IngressOptions,
    own: Option<BackendTarget>,
) -> Vec<Filter> {
    let backend = |target| ErrorBackend { target, service_name: String::new(), service_port: String::new() };
    let mut filters = Vec::from_iter(own.clone().map(|own| Filter::Fallback(Box::new(backend(own)))));
    let (codes, own) = match options.upstream.error_codes.as_ref().filter(|codes| !codes.is_empty()) {
        Some(codes) => (codes, own),
        None => (&options.upstream.class_error_codes, None),
    };
    if codes.is_empty() {
        return filters;
    }
    let mut targets: Vec<BackendTarget> = own.into_iter().chain(class_backend(world, class)).collect();
    if targets.is_empty() {
        targets.push(ErrorBackend::no_target());
    }
    let intercept = options.upstream.intercept_errors.unwrap_or(true);
    let pages = |target| ErrorPages { codes: codes.clone(), intercept, pages: backend(target) };
    filters.extend(targets.into_iter().map(|target| Filter::ErrorPages(Box::new(pages(target)))));
    filters
}

fn mirror_target(world: &World, class: &ClassState, meta: &Meta, to: &MirrorOptions) -> Result<BackendTarget, String> {
    if let Some(named) = cluster_service(&to.host) {
        let (from, reference) =
            ((ObjectKind::Ingress, &*meta.object.namespace), BackendRef::to_port(named, Some(to.port)));
        let target = backends::resolve_external(world, from, &reference, ReferenceStyle::Route, &class.external);
        let target = target.map_err(|problem| problem.message)?;
        if to.https && !backends::uses_tls(world, &target) {
            return Err(format!("the URL has https, but {} has no BackendTLSPolicy", to.host));
        }
        return Ok(target);
    }
    if !class.external.enabled {
        return Err(format!(
            "{} is outside the cluster, which needs spec.externalBackends.enabled in the GatewayParameters of the class",
            to.host
        ));
    }
    let target = ExternalTarget::new(&to.host, to.port, &class.external);
    if let Some(why) = target.refusal() {
        return Err(format!("{} {why}", to.host));
    }
    // ingress-nginx does not verify a mirror's certificate.
    Ok(BackendTarget::External(Arc::new(if to.https { target.with_tls(Authorities::Anybody) } else { target })))
}
