//! Compiles the Ingresses together with the generated objects, and sorts the findings into a report.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_api::translation::translate;
use meshgate_core::compile::{AddressMode, Allocations, Compiler, Settings, TARGET_PORTS, codes};
use meshgate_core::intent::IngressClass;
use meshgate_core::object::{Finding, Meta, Object, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{BackendTarget, Filter, Key, Kind, Rule};
use serde_json::Value;

use super::arguments::ANNOTATIONS_PREFIX;
use super::controller::Controller;
use super::generate::{self, Options, Permissions, Replacement};
use super::inventory::{self, Inventory, entries, name, namespace, text};
use super::{service, stand_ins};
use crate::failure::Failure;
use crate::human;
use crate::output::migrate::Severity::{Error, Note, Warning};
use crate::output::migrate::{ControllerReport, Counts, IngressReport, Migration, Step, Verdict};

/// The outcome of applying the replacements.
struct Trial {
    replacements: Vec<Replacement>,
    objects: BTreeMap<ObjectRef, Object>,
    findings: BTreeMap<Option<ObjectRef>, Vec<Finding>>,
    /// The objects that were assumed to exist.
    assumed: BTreeSet<ObjectRef>,
    compiler: Compiler,
}

/// Builds the report, for the Ingresses in all namespaces or `only` in one.
pub fn assess(
    inventory: &Inventory,
    controllers: &[Controller],
    options: &Options<'_>,
    only: Option<&str>,
) -> Result<Migration, Failure> {
    let trial = settle(inventory, controllers, options);
    let shown = || inventory.all("Ingress").filter(|ingress| only.is_none_or(|only| only == namespace(ingress)));
    let mut ingresses: Vec<_> = shown().filter_map(|ingress| trial.ingress(controllers, ingress)).collect();
    ingresses.sort_by_key(|ingress| ingress.verdict);
    let mut steps = inventory.steps.clone();
    steps.extend(trial.findings.get(&None).into_iter().flatten().map(|finding| Step::of(finding, None)));
    // An empty report would look like a clean one.
    if ingresses.is_empty() && steps.is_empty() {
        let problem = format!("none of the {} Ingresses that were read has a class of ingress-nginx", shown().count());
        if controllers.iter().all(|controller| controller.workload.is_null()) {
            return Err(Failure::Usage(format!("no controller was found, and {problem}")));
        }
        steps.push(Step::new(Warning, "", problem));
    }
    let strays = shown().filter(|it| trial.controller_of(controllers, it).is_none() && is_stray(inventory, it));
    steps.extend(strays.map(|stray| {
        let message = "has annotations of ingress-nginx, but no controller that was found serves its class, so it is \
                       not checked and the new class does not serve it";
        Step::new(Warning, ingress_name(stray).to_string(), message)
    }));
    let reported = ingresses.iter().map(|it| ObjectRef::new(ObjectKind::Ingress, &it.namespace, &it.name));
    let used: BTreeSet<_> = reported.filter_map(|it| trial.objects.get(&it)).flat_map(Object::refers_to).collect();
    for kind in [ObjectKind::Secret, ObjectKind::Service] {
        let count = used.intersection(&trial.assumed).filter(|name| name.kind == kind).count();
        let message =
            format!("the report assumes {} that it did not read to be valid", human::count(count, kind.name()));
        steps.extend((count > 0).then(|| Step::new(Note, "", message)));
    }
    steps.extend(trial.assumed.iter().filter(|name| name.kind == ObjectKind::IngressClass).map(|class| {
        let message = "was not read, and the new class serves its Ingresses only while it exists; if your cluster \
                       lacks it, create it with the controller k8s.io/ingress-nginx";
        Step::new(Note, class.to_string(), message)
    }));
    let count = |verdict| ingresses.iter().filter(|ingress| ingress.verdict == verdict).count();
    let summary = Counts {
        ingresses: ingresses.len(),
        ready: count(Verdict::Ready),
        differs: count(Verdict::Differs),
        blocked: count(Verdict::Blocked),
        other: shown().count() - ingresses.len(),
    };
    let pairs = controllers.iter().zip(&trial.replacements);
    let controllers = pairs.map(|(old, new)| trial.controller(inventory, old, new)).collect();
    let manifests = trial.replacements.into_iter().flat_map(|replacement| replacement.manifests).collect();
    Ok(Migration { summary, steps, controllers, ingresses, manifests })
}

/// Grants each class the permissions without which its Ingresses get findings, and no others.
fn settle(inventory: &Inventory, controllers: &[Controller], options: &Options<'_>) -> Trial {
    let attempt = |permissions: &[Permissions]| {
        let replace = |(controller, may)| generate::replacement(inventory, controller, options, may);
        Trial::run(inventory, controllers, controllers.iter().zip(permissions).map(replace).collect())
    };
    let members = |controller: &Controller| -> Vec<ObjectRef> {
        inventory.all("Ingress").filter(|it| controller.has_class_of(it)).map(ingress_name).collect()
    };
    let may_leave = |controller: &Controller| Permissions {
        external_backends: !controller.arguments.is_on("disable-svc-external-name"),
        ..Permissions::default()
    };
    let mut permissions = Vec::from_iter(controllers.iter().map(may_leave));
    let closed = attempt(&Vec::from_iter(controllers.iter().map(|_| Permissions::default())));
    let open = attempt(&permissions);
    for ((controller, may), replacement) in controllers.iter().zip(&mut permissions).zip(&open.replacements) {
        let members = members(controller);
        let own = open.own_objects(replacement);
        may.external_backends &= members.iter().chain(&own).any(|it| open.of(it) != closed.of(it))
            || members.iter().any(|it| open.asks_outside(it));
        let findings = || members.iter().flat_map(|it| open.of(it));
        may.auth_services = findings().filter_map(|it| denied_service(it, "/auth-url")).collect();
        let aliased = |it: &Finding| Some((denied_service(it, ".service.name")?, it.object.clone()?.namespace));
        may.aliased_services = findings().filter_map(aliased).collect();
    }
    attempt(&permissions)
}

/// The Service that a field may not lead to. Only the compiler knows which Service a short host name means. Its message
/// names that Service last, after any ExternalName Service.
fn denied_service(finding: &Finding, field: &str) -> Option<ObjectRef> {
    let is_denied = finding.code == codes::BACKEND_NOT_PERMITTED.id && finding.field.contains(field);
    let mut words = finding.message.split_whitespace().rev().filter(|_| is_denied);
    words.find_map(|word| inventory::reference(ObjectKind::Service, word))
}

/// Whether an Ingress is written for ingress-nginx, and no IngressClass says that another controller serves it.
fn is_stray(inventory: &Inventory, ingress: &Value) -> bool {
    let annotations = &ingress["metadata"]["annotations"];
    let class = ingress["spec"]["ingressClassName"].as_str().or(annotations["kubernetes.io/ingress.class"].as_str());
    let class = class.and_then(|class| inventory.get(&ObjectRef::new(ObjectKind::IngressClass, "", class)));
    class.is_none_or(|class| text(&class["spec"]["controller"]).contains("ingress-nginx"))
        && entries(annotations).any(|(key, _)| key.starts_with(ANNOTATIONS_PREFIX))
}

fn ingress_name(ingress: &Value) -> ObjectRef {
    ObjectRef::new(ObjectKind::Ingress, namespace(ingress), name(ingress))
}

impl Trial {
    fn run(inventory: &Inventory, controllers: &[Controller], replacements: Vec<Replacement>) -> Self {
        let (mut objects, mut found) = (inventory.objects.clone(), inventory.findings.clone());
        for manifest in replacements.iter().flat_map(|replacement| &replacement.manifests) {
            let translated = translate(manifest.clone(), "");
            // It replaces the object of an earlier run.
            found.retain(|finding| finding.object != translated.name || finding.object.is_none());
            found.extend(translated.findings);
            objects.extend(translated.name.zip(translated.object));
        }
        let classes = controllers.iter().flat_map(|controller| generate::also_served(inventory, controller)).collect();
        let stand_ins = stand_ins::of(inventory, &objects, &classes);
        let assumed = stand_ins.iter().map(|object| object.meta.object.clone()).collect();
        objects.extend(stand_ins.into_iter().map(|object| (object.meta.object.clone(), object)));
        let settings = Settings { addresses: AddressMode::Service { ports: TARGET_PORTS }, ..Settings::default() };
        let mut compiler = Compiler::new(settings, Allocations::new());
        let changes = objects.iter().map(|(name, object)| (name.clone(), Some(object.clone()))).collect();
        found.extend(compiler.compile(changes, Vec::new()).findings.into_iter().flat_map(|(_, findings)| findings));
        if let Some(files) = &inventory.files {
            files.locate(&mut found);
        }
        let mut findings: BTreeMap<_, Vec<_>> = BTreeMap::new();
        found.into_iter().for_each(|finding| findings.entry(finding.object.clone()).or_default().push(finding));
        Trial { replacements, objects, findings, assumed, compiler }
    }

    /// The findings of an object.
    fn of(&self, object: &ObjectRef) -> &[Finding] {
        self.findings.get(&Some(object.clone())).map(Vec::as_slice).unwrap_or_default()
    }

    /// The generated objects of a controller, and those that they name.
    fn own_objects(&self, new: &Replacement) -> BTreeSet<ObjectRef> {
        let mut own: BTreeSet<_> = new.manifests.iter().filter_map(|it| translate(it.clone(), "").name).collect();
        // The parameters name a ConfigMap, which names further objects.
        for _ in 0..2 {
            own.extend(Vec::from_iter(own.iter().filter_map(|it| self.objects.get(it)).flat_map(Object::refers_to)));
        }
        own
    }

    fn controller(&self, inventory: &Inventory, old: &Controller, new: &Replacement) -> ControllerReport {
        let own = self.own_objects(new);
        let mut steps = new.steps.clone();
        steps.extend(own.iter().flat_map(|object| self.of(object)).map(|finding| Step::of(finding, None)));
        let classes = generate::also_served(inventory, old);
        for class in classes.iter().map(|class| ObjectRef::new(ObjectKind::IngressClass, "", class)) {
            let message = "does not exist, so meshgate does not serve the Ingresses whose annotation names it; create \
                           it, with the controller name of ingress-nginx";
            steps.extend((!self.objects.contains_key(&class)).then(|| Step::new(Error, class.to_string(), message)));
        }
        for (class, spec) in self.classes().filter(|(class, _)| *class.object.name != *old.new_class) {
            if let Some(taken) = spec.also.iter().find(|also| classes.contains(also.as_str())) {
                let message =
                    format!("also serves the class {taken}, which only one class can; remove that annotation");
                let is_applied = inventory.get(&class.object).is_some();
                steps.extend(is_applied.then(|| Step::new(Error, class.object.to_string(), message)));
            }
        }
        steps.sort();
        steps.dedup();
        let path = |manifest: &Value| format!("{}/{}", namespace(manifest), name(manifest));
        let workload = &old.workload;
        ControllerReport {
            workload: (!workload.is_null()).then(|| format!("{} {}", text(&workload["kind"]), path(workload))),
            classes: classes.into_iter().map(str::to_owned).collect(),
            config_map: old.named("configmap", ObjectKind::ConfigMap).as_ref().map(inventory::path),
            service: service::find(inventory, old).first().map(|service| path(service)),
            new_class: old.new_class.clone(),
            steps,
        }
    }

    fn classes(&self) -> impl Iterator<Item = (&Meta, &IngressClass)> {
        let from = self.objects.range(ObjectRef::new(ObjectKind::IngressClass, "", "")..);
        from.map_while(|(_, object)| match &object.spec {
            Spec::IngressClass(class) => Some((&object.meta, class)),
            _ => None,
        })
    }

    /// The generated or other class that would serve an Ingress.
    fn served_by(&self, ingress: &ObjectRef) -> Option<&str> {
        match &self.objects.get(ingress)?.spec {
            Spec::Ingress(ingress) => Some(&*ingress.serving_class(|| self.classes())?.0.object.name),
            _ => None,
        }
    }

    /// The controller that serves an Ingress, with `true`, or else the one whose replacement would.
    fn controller_of<'c>(&self, controllers: &'c [Controller], manifest: &Value) -> Option<(&'c Controller, bool)> {
        let served_by = self.served_by(&ingress_name(manifest));
        let new = controllers.iter().find(|controller| Some(controller.new_class.as_str()) == served_by);
        let old = controllers.iter().find(|it| it.has_class_of(manifest) && it.excluding_flag(manifest).is_none());
        Some((old.or(new)?, old.is_some()))
    }

    /// The report on an Ingress; `None` if neither a controller nor its replacement serves it.
    fn ingress(&self, controllers: &[Controller], manifest: &Value) -> Option<IngressReport> {
        let (controller, is_served_now) = self.controller_of(controllers, manifest)?;
        let own = ingress_name(manifest);
        let (object, served_by) = (self.objects.get(&own), self.served_by(&own));
        let related = object.into_iter().flat_map(Object::refers_to).collect::<BTreeSet<_>>();
        let findings = std::iter::once(&own).chain(&related).flat_map(|object| self.of(object));
        let mut steps = Vec::from_iter(findings.map(|finding| Step::of(finding, Some(&own))));
        steps.extend(ignored_annotations(controller, manifest));
        if !is_served_now {
            let cause = controller.excluding_flag(manifest).unwrap_or("its class");
            let message = format!(
                "ingress-nginx ignores this Ingress because of {cause}, but meshgate would serve it; if that is not \
                 intended, delete it or give it another class"
            );
            steps.push(Step::new(Error, "", message));
        } else if object.is_some() && served_by != Some(controller.new_class.as_str()) {
            steps.retain(|step| ![codes::NO_INGRESS_CLASS.id, codes::CLASS_NOT_FOUND.id].contains(&code(step)));
            let class = controller.classes.first().unwrap_or(&controller.new_class);
            let message = format!("the class {} would not serve this Ingress; set it to {class}", controller.new_class);
            steps.push(Step::new(Error, "spec.ingressClassName", message));
        }
        let is_closed = self.rules(&own).iter().any(|rule| rule.broken);
        if (object.is_none() || is_closed) && !steps.iter().any(|step| step.severity == Error) {
            let message = "would not be served, because of an error that is listed for its controller or its file";
            steps.push(Step::new(Error, "", message));
        }
        steps.sort();
        let verdict = match steps.first().map(|step| step.severity) {
            Some(Error) => Verdict::Blocked,
            Some(Warning) => Verdict::Differs,
            Some(Note) | None => Verdict::Ready,
        };
        let (namespace, name) = (own.namespace.to_string(), own.name.to_string());
        Some(IngressReport { namespace, name, new_class: controller.new_class.clone(), verdict, steps })
    }

    /// The compiled rules of an Ingress.
    fn rules(&self, ingress: &ObjectRef) -> &[Rule] {
        match self.compiler.compiled_resources().get(&Key::new(Kind::Ingress, &ingress.namespace, &ingress.name)) {
            Some(Resource::Route(route)) => &route.rules,
            _ => &[],
        }
    }

    /// Whether the auth service of an Ingress may be outside the cluster. If its address is private, that needs a
    /// permission, and only DNS could tell.
    fn asks_outside(&self, ingress: &ObjectRef) -> bool {
        self.rules(ingress).iter().flat_map(|rule| &rule.filters).any(|filter| {
            let Filter::ExternalAuth(auth) = filter else { return false };
            let is_own_host = auth.options.local.as_ref().is_some_and(|local| local.namespaces.is_empty());
            matches!(auth.target, Some(BackendTarget::External(_))) && !is_own_host
        })
    }
}

fn code(step: &Step) -> &str {
    step.code.as_deref().unwrap_or_default()
}

/// A step for each annotation that only the controller or only meshgate reads, because of `--annotations-prefix`.
fn ignored_annotations(controller: &Controller, ingress: &Value) -> Vec<Step> {
    let Some(prefix) = controller.arguments.get("annotations-prefix") else { return Vec::new() };
    let annotations = &ingress["metadata"]["annotations"];
    let step = |(key, value): (&String, &Value)| {
        let ours = format!("{ANNOTATIONS_PREFIX}/{}", key.strip_prefix(prefix)?.strip_prefix('/')?);
        let message = format!("meshgate ignores it, even if it restricts access; add it as {ours} too");
        (annotations[&ours] != *value).then(|| Step::new(Error, format!("metadata.annotations[{key:?}]"), message))
    };
    let dormant = |(key, _): (&String, &Value)| {
        let theirs = format!("{prefix}{}", key.strip_prefix(ANNOTATIONS_PREFIX)?);
        let message = "ingress-nginx ignores it because of --annotations-prefix, but meshgate applies it";
        annotations[&theirs].is_null().then(|| Step::new(Warning, format!("metadata.annotations[{key:?}]"), message))
    };
    let is_other_prefix = prefix != ANNOTATIONS_PREFIX;
    entries(annotations)
        .filter(|_| is_other_prefix)
        .filter_map(|entry| step(entry).or_else(|| dormant(entry)))
        .collect()
}
