//! The resources and statuses of XBackends, XBackendTrafficPolicies and XTelemetryPolicies.

use super::{Ancestor, Inputs, PolicyOutput, TargetProblem, users};
use crate::compile::codes;
use crate::compile::objects::attached;
use crate::compile::policy::xbackend;
use crate::compile::route::backends::{self, BackendError, ReferenceStyle};
use crate::compile::route::xbackends::NEEDS_PERMISSION;
use crate::compile::world::World;
use crate::intent::{BackendTrafficPolicy, PolicyTarget, TelemetryPolicy, XBackend, XBackendDestination};
use crate::object::{Meta, ObjectKind, ObjectRef};
use crate::resource::Resource;
use crate::snapshot::{Authorities, BackendTarget, ExternalAccess};

/// Compiles an XBackend. Its ancestors are the Gateways of the objects that may refer to it.
pub(super) fn backend(inputs: Inputs<'_>, meta: &Meta, backend: &XBackend) -> PolicyOutput {
    let (objects, name, mut output) = (&inputs.world.objects, &meta.object, PolicyOutput::default());
    let (tls, problems) = xbackend::settings(objects, meta, backend);
    output.findings.extend(problems.iter().map(|problem| problem.code.at(name, &problem.field, &problem.message)));
    let described = |problem: &xbackend::BackendProblem| format!("{}: {}", problem.field, problem.message);
    let invalid = problems.iter().find(|problem| problem.is_fatal).map(|problem| ("Invalid", described(problem)));
    let unresolved = problems.iter().find(|problem| problem.code != codes::XBACKEND_UNSUPPORTED);
    let unresolved = unresolved.map(|problem| (problem.reason, described(problem)));
    if invalid.is_none() {
        if let Some(tls) = &tls {
            output.certificates.extend(tls.client_certificate.clone());
            if let Authorities::Bundles(bundles) = &tls.authorities {
                output.certificates.extend(bundles.iter().cloned());
            }
        }
        let service = xbackend::service(objects, meta, backend, tls);
        output.resources.push((xbackend::service_key(name), Resource::Service(service.into())));
        if let XBackendDestination::Pods(labels) = &backend.destination {
            let endpoints = xbackend::endpoints(objects, name, labels, backend.port);
            output.resources.push((xbackend::endpoints_key(name), Resource::Endpoints(endpoints)));
        }
    }
    let servers = users::servers_of_backend(inputs, name);
    let is_external = matches!(backend.destination, XBackendDestination::Hostname(_));
    let ancestors = servers.iter().map(|(server, access)| {
        let refused = (is_external && !access.enabled).then(|| ("NotAllowed", format!("it {NEEDS_PERMISSION}")));
        Ancestor { refusal: invalid.clone().or(refused), unresolved: unresolved.clone(), ..Ancestor::of_object(server) }
    });
    output.report(meta, ancestors);
    output
}

/// Returns the status and findings of an XBackendTrafficPolicy. Its settings are part of its targets' resources.
pub(super) fn traffic_policy(inputs: Inputs<'_>, meta: &Meta, policy: &BackendTrafficPolicy) -> PolicyOutput {
    let (mut output, mut ancestors) = (PolicyOutput::default(), Vec::new());
    for (index, target) in policy.targets.iter().enumerate() {
        let kinds = [ObjectKind::Service, ObjectKind::XBackend];
        let problem = check_target(inputs, &meta.object, target, &kinds).err();
        ancestors.push(output.target(meta, index, target, problem));
    }
    output.report(meta, ancestors);
    output
}

/// Returns the status and findings of an XTelemetryPolicy. Its settings are part of its Gateways' resources.
pub(super) fn telemetry_policy(inputs: Inputs<'_>, meta: &Meta, policy: &TelemetryPolicy) -> PolicyOutput {
    let (mut output, mut ancestors) = (PolicyOutput::default(), Vec::new());
    for (index, target) in policy.targets.iter().enumerate() {
        let gateway = target.object(&meta.object.namespace).filter(|name| name.kind == ObjectKind::Gateway);
        let gateway = gateway.filter(|name| inputs.world.objects.named(name).is_some());
        let server = gateway.map(|name| users::servers(inputs, &name).pop());
        // The Gateway of another controller is that controller's to report on.
        if matches!(server, Some(None)) {
            continue;
        }
        let problem = check_target(inputs, &meta.object, target, &[ObjectKind::Gateway]).err();
        let mut ancestor = output.target(meta, index, target, problem);
        let resolved = server.flatten().map(|(_, access)| collector(inputs.world, meta, policy, &access));
        if let Some(Err(error)) = resolved {
            let field = format!("spec.tracing.provider.backendRef{}", error.field);
            output.findings.push(error.code.at(&meta.object, field, error.message.clone()));
            ancestor.unresolved = Some((error.reason, error.message));
        }
        ancestors.push(ancestor);
    }
    output.report(meta, ancestors);
    output
}

/// Resolves the collector of an XTelemetryPolicy for a Gateway whose class allows `access`.
pub(super) fn collector(
    world: &World,
    meta: &Meta,
    policy: &TelemetryPolicy,
    access: &ExternalAccess,
) -> Result<Option<BackendTarget>, BackendError> {
    let from = (meta.object.kind, &*meta.object.namespace);
    let resolve = |reference| backends::resolve_external(world, from, reference, ReferenceStyle::Route, access);
    policy.collector.as_ref().map(resolve).transpose()
}

/// Checks a target of a policy of which only the oldest applies. `kinds` are the supported kinds.
fn check_target(
    inputs: Inputs<'_>,
    policy: &ObjectRef,
    target: &PolicyTarget,
    kinds: &[ObjectKind],
) -> Result<(), TargetProblem> {
    let objects = &inputs.world.objects;
    let fail = |code, part, reason, message| Err(TargetProblem { code, part, reason, message });
    let Some(name) = target.object(&policy.namespace).filter(|name| kinds.contains(&name.kind)) else {
        let kinds: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
        let message = format!("a target of kind {} is not supported; use {}", target.kind, kinds.join(" or "));
        return fail(codes::EXPERIMENTAL_POLICY_TARGET, ".kind", "Invalid", message);
    };
    if objects.named(&name).is_none() {
        let message = format!("{name} does not exist; create it or correct the name");
        return fail(codes::EXPERIMENTAL_POLICY_TARGET, ".name", "TargetNotFound", message);
    }
    match attached::oldest(objects, policy.kind, &name).filter(|oldest| oldest.meta.object != *policy) {
        Some(oldest) => {
            let message = format!("{} is older and also targets {name}; merge the two", oldest.meta.object);
            fail(codes::EXPERIMENTAL_POLICY_CONFLICT, "", "Conflicted", message)
        }
        None => Ok(()),
    }
}
