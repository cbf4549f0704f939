//! The input of a conversion: the objects that were read, compiled with the classes that serve their Ingresses.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::translation::{code, translate};
use meshgate_core::compile::{AddressMode, Allocations, Compiler, INGRESS_CONTROLLER, Settings, TARGET_PORTS, codes};
use meshgate_core::intent::IngressClass;
use meshgate_core::object::{Finding, Ingress, Meta, Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{BackendTarget, Key, Kind, ServicePort};
use serde_json::{Value, json};

use super::obstacle::Obstacle;
use crate::failure::Failure;
use crate::migrate::controller::Controller;
use crate::migrate::inventory::{Inventory, items, name, namespace};
use crate::migrate::{assess, generate, stand_ins};
use crate::output::migrate::{Migration, Severity, Step, Verdict};

/// The Ingresses as meshgate serves them, or would serve them after `migrate ingress-nginx`.
pub struct Source<'a> {
    /// What was read.
    pub inventory: &'a Inventory,
    /// The objects that were not read, but stand in for ingress-nginx.
    pub added: Vec<Value>,
    /// The valid objects and the stand-ins.
    pub objects: BTreeMap<ObjectRef, Object>,
    /// The objects that were not read, and are assumed to exist.
    pub assumed: BTreeSet<ObjectRef>,
    /// The result of compiling `objects`.
    pub compiled: Compilation,
    /// The Ingresses that meshgate does not serve as their controller does.
    pub blocked: BTreeMap<ObjectRef, Obstacle>,
    /// The user's choice.
    pub rewrites: RewriteStyle,
    /// What concerns the input as a whole.
    pub steps: Vec<Step>,
}

/// How a `rewrite-target` that replaces a prefix is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RewriteStyle {
    /// With the standard filter, whose prefix does not ignore case.
    Prefix,
    /// With a regex and a policy.
    Regex,
}

/// Compiled objects.
pub struct Compilation {
    compiler: Compiler,
    /// The findings of the compiler.
    pub findings: Vec<Finding>,
}

impl Compilation {
    /// Compiles objects as the leader of a cluster would.
    pub fn of(objects: impl Iterator<Item = Object>) -> Self {
        let settings = Settings { addresses: AddressMode::Service { ports: TARGET_PORTS }, ..Settings::default() };
        let mut compiler = Compiler::new(settings, Allocations::new());
        let changes = objects.map(|object| (object.meta.object.clone(), Some(object))).collect();
        let findings =
            compiler.compile(changes, Vec::new()).findings.into_iter().flat_map(|(_, findings)| findings).collect();
        Compilation { compiler, findings }
    }

    /// All resources, sorted by key.
    pub fn resources(&self) -> BTreeMap<&Key, &Resource> {
        self.compiler.compiled_resources().iter().collect()
    }

    /// A port of a Service that some route uses.
    pub fn port(&self, service: &Key, number: u16) -> Option<&ServicePort> {
        match self.compiler.compiled_resources().get(service)? {
            Resource::Service(service) => service.ports.iter().find(|port| port.port == number),
            _ => None,
        }
    }
}

impl<'a> Source<'a> {
    /// Compiles the input. A controller whose classes meshgate does not serve yet gets the class that would replace it.
    pub fn new(inventory: &'a Inventory, controllers: Vec<Controller>, home: &str) -> Result<Self, Failure> {
        let mut source = Source {
            inventory,
            added: Vec::new(),
            objects: inventory.objects.clone(),
            assumed: BTreeSet::new(),
            compiled: Compilation::of(std::iter::empty()),
            blocked: BTreeMap::new(),
            rewrites: RewriteStyle::Prefix,
            steps: inventory.steps.clone(),
        };
        let unread = inventory.findings.iter().filter(|finding| finding.object.is_none());
        source.steps.extend(unread.map(|finding| Step::of(finding, None)));
        for finding in inventory.findings.iter().filter(|finding| finding.code == code::DUPLICATE) {
            let obstacle = Obstacle(format!("it {}", finding.message));
            source.blocked.extend(finding.object.clone().map(|object| (object, obstacle)));
        }
        let pending = Vec::from_iter(controllers.into_iter().filter(|controller| source.is_pending(controller)));
        if !pending.is_empty() {
            let options = generate::Options { namespace: home, copy_config_maps: false };
            source.adopt(&pending, assess::assess(inventory, &pending, &options, None)?);
        }
        let borrowed = source.classes().flat_map(|(_, class)| &class.also).map(String::as_str);
        let borrowed = borrowed.filter(|name| *name != Ingress::NO_CLASS).collect();
        for object in stand_ins::of(inventory, &source.objects, &borrowed) {
            source.assumed.insert(object.meta.object.clone());
            source.objects.insert(object.meta.object.clone(), object);
        }
        source.compiled = Compilation::of(source.objects.values().cloned());
        // Its hosts would be converted without TLS, or without headers.
        let of_missing_objects = [codes::CERTIFICATE_NOT_FOUND.id, codes::HEADERS_UNUSABLE.id];
        for finding in source.compiled.findings.iter().filter(|it| of_missing_objects.contains(&it.code)) {
            source.blocked.extend(finding.object.clone().map(|ingress| (ingress, Obstacle(finding.message.clone()))));
        }
        Ok(source)
    }

    /// Whether a controller has Ingresses, and no class of meshgate has taken its place.
    fn is_pending(&self, controller: &Controller) -> bool {
        let replaces = |(meta, class): (&Meta, &IngressClass)| {
            let is_named = |name: &str| controller.classes.contains(name);
            class.controller == INGRESS_CONTROLLER
                && (*meta.object.name == *controller.new_class || class.also.iter().any(|it| is_named(it)))
        };
        !self.classes().any(replaces) && self.inventory.all("Ingress").any(|it| controller.has_class_of(it))
    }

    /// Adds the replacements of the controllers, and takes over what their report means for a conversion.
    fn adopt(&mut self, controllers: &[Controller], report: Migration) {
        self.added = report.manifests;
        for controller in controllers.iter().filter(|controller| controller.workload.is_null()) {
            let map = controller.named("configmap", ObjectKind::ConfigMap);
            let Some(map) = map.filter(|map| self.inventory.is_unseen(map)) else { continue };
            let metadata = json!({"namespace": &*map.namespace, "name": &*map.name});
            self.added.push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {}}));
            let message = "was not read, so the defaults of ingress-nginx are assumed. If your controller's ConfigMap \
                           restricts access, the output lacks that: run this again with the controller's manifests";
            self.steps.push(Step::new(Severity::Warning, map.to_string(), message));
        }
        for object in self.added.iter().filter_map(|manifest| translate(manifest.clone(), "").object) {
            self.objects.insert(object.meta.object.clone(), object);
        }
        let of_controllers = report.controllers.into_iter().flat_map(|controller| controller.steps);
        self.steps.extend(of_controllers.filter(|step| step.severity == Severity::Error));
        let mut unready = 0;
        for ingress in report.ingresses {
            unready += usize::from(ingress.verdict != Verdict::Ready);
            // The effects of findings are in the compiled rules.
            let error = ingress.steps.into_iter().find(|step| step.severity == Severity::Error && step.code.is_none());
            let Some(Step { subject, message, .. }) = error else { continue };
            let reason = format!("{} {message}", subject.unwrap_or_default()).trim().to_owned();
            let name = ObjectRef::new(ObjectKind::Ingress, &ingress.namespace, &ingress.name);
            self.blocked.insert(name, Obstacle(reason));
        }
        if unready > 0 {
            let message = format!(
                "the output behaves as meshgate serves the Ingresses, which for {unready} of them is not as \
                 ingress-nginx does; see `meshctl migrate ingress-nginx`"
            );
            self.steps.push(Step::new(Severity::Warning, "", message));
        }
    }

    /// All IngressClasses.
    pub fn classes(&self) -> impl Iterator<Item = (&Meta, &IngressClass)> {
        let from = self.objects.range(ObjectRef::new(ObjectKind::IngressClass, "", "")..);
        from.map_while(|(_, object)| match &object.spec {
            Spec::IngressClass(class) => Some((&object.meta, class)),
            _ => None,
        })
    }

    /// An Ingress as declared.
    pub fn ingress(&self, name: &ObjectRef) -> Option<&Ingress> {
        match &self.objects.get(name)?.spec {
            Spec::Ingress(ingress) => Some(ingress),
            _ => None,
        }
    }

    /// Whether a port of a Service declares its `appProtocol`.
    pub fn has_app_protocol(&self, service: &Key, port: u16) -> bool {
        let service = self.manifest(&ObjectRef::new(ObjectKind::Service, &service.namespace, &service.name));
        items(&service["spec"]["ports"]).iter().any(|it| it["port"] == port && it["appProtocol"].is_string())
    }

    /// An object as written; `Null` if it was not read.
    pub fn manifest(&self, object: &ObjectRef) -> &Value {
        let is_it = |it: &&Value| {
            it["kind"] == object.kind.name() && name(it) == &*object.name && namespace(it) == &*object.namespace
        };
        self.added.iter().find(is_it).or_else(|| self.inventory.get(object)).unwrap_or(&Value::Null)
    }

    /// The `backendRef` for a target, in an object of the namespace `from`.
    pub fn backend_ref(&self, target: &BackendTarget, from: &str) -> Result<Value, Obstacle> {
        let (service, port) = match target {
            BackendTarget::Service { service, port } => (service, *port),
            BackendTarget::External(_) => return Err(Obstacle::no_equivalent("a backend outside the cluster")),
            BackendTarget::Invalid { reason } => return Err(Obstacle(format!("a backend is not usable ({reason})"))),
        };
        let name = ObjectRef::new(ObjectKind::Service, &service.namespace, &service.name);
        if self
            .objects
            .get(&name)
            .is_some_and(|it| self.assumed.contains(&name) && crate::stand_in::is_guessed(it, port))
        {
            return Err(unknown_port(service));
        }
        let mut reference = json!({"name": &*service.name, "port": port});
        if *service.namespace != *from {
            reference["namespace"] = json!(&*service.namespace);
        }
        Ok(reference)
    }

    /// The same for a default backend, which has the first port of its Service.
    pub fn default_backend_ref(&self, target: &BackendTarget, from: &str) -> Result<Value, Obstacle> {
        match target {
            BackendTarget::Service { service, .. }
                if self.assumed.contains(&ObjectRef::new(ObjectKind::Service, &service.namespace, &service.name)) =>
            {
                Err(unknown_port(service))
            }
            _ => self.backend_ref(target, from),
        }
    }
}

fn unknown_port(service: &Key) -> Obstacle {
    let Key { namespace, name, .. } = service;
    Obstacle(format!("the number of a port is unknown; add Service {namespace}/{name} to the input"))
}

/// The Ingress that a route was compiled from.
pub fn ingress_of(route: &Key) -> Option<ObjectRef> {
    let is_ingress = route.kind == Kind::Ingress && !route.namespace.is_empty();
    is_ingress.then(|| ObjectRef::new(ObjectKind::Ingress, &route.namespace, &route.name))
}
