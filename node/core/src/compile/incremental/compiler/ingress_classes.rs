//! Compiles the IngressClasses and their implicit Gateways. All classes are built again together, because they compete
//! for addresses and ports. Only the Ingresses of the classes that changed are recompiled.

use std::collections::{BTreeMap, BTreeSet};

use super::shared::ClassAddresses;
use super::{Compiler, Delta, Dirty, Finding, Key, ObjectKind, ObjectRef, Resource};
use crate::compile::diagnostics::status::status;
use crate::compile::gateway::addresses::{self, Allocation, AllocationRequest};
use crate::compile::gateway::{gateways, parameters};
use crate::compile::ingress::{inherit, stream_routes};
use crate::compile::ingress_class::{classes, controller, default_backend, members, older_peers};
use crate::compile::objects::attached;
use crate::compile::{AddressMode, ServiceRequirements, codes};
use crate::object::{GatewayParameters, ObjectStatus};
use crate::snapshot::{PolicyScope, feature};

/// The kinds whose findings and statuses result from compiling the classes.
const OF_CLASSES: [ObjectKind; 3] = [ObjectKind::IngressClass, ObjectKind::GatewayParameters, ObjectKind::ConfigMap];

/// What the classes compile to, without their Ingresses.
pub(super) struct ClassOutput {
    pub(super) resources: BTreeMap<Key, Resource>,
    pub(super) findings: Vec<Finding>,
    pub(super) statuses: Vec<ObjectStatus>,
}

impl Compiler {
    /// Compiles the classes again, and marks the Ingresses of those that changed as dirty. Returns the addresses of the
    /// other Gateways.
    pub(super) fn update_classes(&mut self, dirty: &mut Dirty, delta: &mut Delta) -> BTreeMap<Key, Allocation> {
        let before = self.class_addresses.take().map(|addresses| addresses.given).unwrap_or_default();
        let mut stale = std::mem::take(&mut self.class_resources);
        let (mut output, allotments) = self.compile_classes();
        let given = |key: &Key| self.class_addresses.as_ref()?.given.get(key);
        dirty.classes.extend(self.world.classes.keys().filter(|key| before.get(*key) != given(key)).cloned());
        let objects = &self.world.objects;
        let of_dirty = objects.ingresses().filter(|member| {
            members::class_of(objects, *member).is_ok_and(|class| dirty.classes.contains(&members::gateway_key(class)))
        });
        dirty.units.extend(of_dirty.map(|(meta, _)| meta.object.clone()));
        // An Ingress sets the protocol of its Services only while one of these classes serves it.
        self.update_ingress_state(dirty, delta);
        self.compile_config_maps(&mut output);

        stale.extend(self.resources.iter().filter(|(_, it)| is_tls_host(it)).map(|(key, _)| key.clone()));
        output.resources.retain(|key, resource| {
            stale.remove(key);
            self.resources.get(key) != Some(&*resource)
        });
        self.replace_resources(stale, output.resources, delta);
        let reported = self.reports.objects().filter(|name| OF_CLASSES.contains(&name.kind));
        let reported: BTreeSet<ObjectRef> = reported.cloned().collect();
        self.report_kinds(&OF_CLASSES, &reported, output.findings, output.statuses);
        allotments
    }

    /// Builds the classes and allocates all addresses. Also returns the addresses of the other Gateways.
    pub(super) fn compile_classes(&mut self) -> (ClassOutput, BTreeMap<Key, Allocation>) {
        let (objects, settings) = (&self.world.objects, &self.settings);
        let (mut next, mut findings, mut statuses) = (BTreeMap::new(), Vec::new(), Vec::new());
        let mut wanted = gateways::wanted(objects, settings);
        let mut classes = classes::all(objects, &settings.ingress_controller);
        let tls_hosts: Vec<_> = classes.iter_mut().map(|(key, class)| class.tls.resolve(key).resources).collect();
        // A load balancer costs money and host ports are shared, so an unused class gets neither.
        let costs = matches!(settings.addresses, AddressMode::Service { .. } | AddressMode::Host);
        let wanting = classes.values().filter(|class| !(class.is_unused() && costs));
        let of_classes: Vec<AllocationRequest<'static>> = wanting.map(|class| class.wanted(settings.http3)).collect();
        wanted.extend(of_classes.iter().cloned());
        let mut allotments = addresses::allocate(&settings.addresses, wanted, &self.allocations);
        self.allocations = addresses::given(&allotments);
        let given = classes.keys().filter_map(|key| Some((key.clone(), allotments.get(key)?.clone()))).collect();
        self.class_addresses = Some(ClassAddresses { wanted: of_classes, given });
        self.world.classes.clear();
        for ((key, mut class), tls_hosts) in classes.into_iter().zip(tls_hosts) {
            let allotment = allotments.remove(&key).unwrap_or_default();
            findings.extend(class.serve(&allotment));
            findings.extend(class.check_default_certificate());
            findings.extend(check_successor(&class, &allotments));
            let default = objects.named(&class.meta.object).and_then(|it| parameters::default_policy(objects, it));
            let (default_policy, missing) = default.unzip();
            findings.extend(missing.flatten());
            class.default_policy = default_policy;
            let meta = &class.meta;
            let of_class = parameters::of_class(objects, meta.object.kind, &meta.object.name);
            let unsettled = of_class.is_err();
            if let Err(message) = &of_class {
                findings.push(codes::PARAMETERS_UNKNOWN.at(&meta.object, "spec.parameters", message.clone()));
            }
            let GatewayParameters { service, parameters, .. } = of_class.ok().flatten().cloned().unwrap_or_default();
            let service_requirements =
                Some(ServiceRequirements { service, unsettled, ..ServiceRequirements::default() });
            statuses.push(ObjectStatus { service_requirements, ..status(meta, None, Vec::new()) });
            if let Some(address) = allotment.address {
                let mut gateway = class.gateway(address, parameters);
                gateway.options = parameters::options(objects, &key);
                gateway.options.replaces_nginx = class.is_migrated;
                class.trusts_proxies = gateway.parameters.trusted_proxies.as_ref().is_some_and(|all| !all.is_empty());
                class.per_host_listeners = self.world.older_peers && older_peers::fit(&class.tls);
                if class.per_host_listeners {
                    older_peers::expand_listeners(&mut gateway, &class.tls);
                }
                if gateway.tls_hosts {
                    next.extend(tls_hosts.into_iter().filter_map(|(key, resource)| Some((key, resource?))));
                }
                class.controller.configure(&mut gateway);
                if let Some(policy) = &class.default_policy {
                    let binding = attached::binding(policy, PolicyScope::Default);
                    gateway.listeners.iter_mut().for_each(|listener| listener.policies.bindings.push(binding.clone()));
                }
                let named = (&class.meta, class.parameters.default_backend.as_ref());
                let mut fallback = default_backend::route(objects, named, (&key, &gateway), &mut findings);
                inherit::finish(&class.controller, fallback.as_mut().map(|(_, route)| route));
                next.extend(fallback);
                next.insert(key.clone(), Resource::Gateway(Box::new(gateway)));
            }
            self.world.classes.insert(key, class);
        }
        (ClassOutput { resources: next, findings, statuses }, allotments)
    }

    /// Completes `output` with the TCP and UDP ports of the classes, and reports the controllers' ConfigMaps that no
    /// class names.
    pub(super) fn compile_config_maps(&mut self, output: &mut ClassOutput) {
        let (routes, findings) = stream_routes::compile(&self.world);
        output.resources.extend(routes);
        for resource in output.resources.values_mut() {
            let Resource::Route(route) = resource else { continue };
            let class = route.attachments.first().and_then(|to| self.world.classes.get(&to.gateway));
            let policy = class.and_then(|class| class.default_policy.as_ref());
            let is_restricted = policy.is_some_and(|policy| attached::restricts(&self.world.objects, policy));
            route.needs.extend(is_restricted.then_some(feature::ROUTE_POLICIES));
        }
        let controllers = self.world.classes.values().map(|class| &class.controller);
        output.findings.extend(findings.into_iter().chain(controller::unnamed(&self.world.objects, controllers)));
        let own = output.resources.iter().filter(|(_, resource)| !is_tls_host(resource));
        self.class_resources = own.map(|(key, _)| key.clone()).collect();
    }
}

/// Returns a finding if the Gateway for a class's moved hosts is not served.
fn check_successor(class: &classes::ClassState, allotments: &BTreeMap<Key, Allocation>) -> Option<Finding> {
    let is_served = |gateway: &&Key| allotments.get(gateway).is_some_and(|it| it.address.is_some());
    let gateway = class.successor.as_ref().filter(|gateway| !is_served(gateway))?;
    let message = format!("spec.ingress.movedHosts: meshgate does not serve {gateway}, so nothing serves these hosts");
    Some(codes::SUCCESSOR_NOT_FOUND.at(&class.meta.object, "spec.parameters", message))
}

fn is_tls_host(resource: &Resource) -> bool {
    matches!(resource, Resource::TlsHost(_))
}
