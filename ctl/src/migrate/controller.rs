//! Finds the ingress-nginx controllers, and decides which Ingresses each of them serves.

use std::collections::BTreeSet;

use meshgate_core::object::{ObjectKind, ObjectRef};
use serde_json::Value;

use super::arguments::Arguments;
use super::inventory::{self, Inventory, entries, items, name, namespace, text};
use crate::output::migrate::{Severity, Step};

/// The name of the ConfigMap and the Service in a default installation.
const DEFAULT_NAME: &str = "ingress-nginx-controller";

/// The annotation that marks the default IngressClass.
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

/// The flags that name a ConfigMap, each with its field in `spec.ingress`.
pub const CONFIG_MAPS: [(&str, &str); 3] =
    [("configmap", "configMap"), ("tcp-services-configmap", "tcpServices"), ("udp-services-configmap", "udpServices")];

/// The keys of the controller's ConfigMap that name another ConfigMap.
pub const HEADER_MAPS: [&str; 2] = ["add-headers", "proxy-set-headers"];

/// One installation of ingress-nginx.
pub struct Controller {
    /// Its Deployment or DaemonSet; `Null` if none was found and a default installation is assumed.
    pub workload: Value,
    /// Its flags.
    pub arguments: Arguments,
    /// The values of `spec.ingressClassName` that it serves.
    pub classes: BTreeSet<String>,
    /// Whether one of its classes is the default, and the Ingresses come from files.
    gets_new_ingresses: bool,
    /// The name of the IngressClass that replaces it, and of the other generated objects.
    pub new_class: String,
    /// What to do about its flags and its pod.
    pub steps: Vec<Step>,
}

/// Finds the controllers, in all namespaces or in `home`. There is always at least one.
pub fn find(inventory: &Inventory, home: Option<&str>) -> Vec<Controller> {
    let workloads = inventory.all("Deployment").chain(inventory.all("DaemonSet"));
    let mut found = Vec::new();
    for workload in workloads.filter(|workload| home.is_none_or(|home| home == namespace(workload))) {
        for container in items(&workload["spec"]["template"]["spec"]["containers"]) {
            let Some(arguments) = Arguments::of(container, namespace(workload)) else { continue };
            let mut controller = Controller::new(inventory, workload.clone(), arguments);
            let mounts = items(&container["volumeMounts"]).iter().map(|mount| text(&mount["mountPath"]));
            controller.steps.extend(mounts.filter(|path| path.starts_with("/etc/nginx")).map(|path| {
                let message = "is mounted into the controller, and meshgate runs no nginx templates, Lua or rule \
                               files; check whether it restricts access";
                Step::new(Severity::Error, path, message)
            }));
            found.push(controller);
        }
    }
    if found.is_empty() {
        found.push(assumed(inventory, home));
    }
    let (mut names, mut classes) = (BTreeSet::new(), BTreeSet::new());
    for controller in &mut found {
        let (base, mut number) = (controller.new_class.clone(), 1);
        while !names.insert(controller.new_class.clone()) {
            number += 1;
            controller.new_class = format!("{base}-{number}");
        }
        for class in controller.classes.iter().filter(|class| !classes.insert((*class).clone())) {
            let message = "another controller serves it too, but only one class of meshgate can; give the Ingresses of \
                           this controller a class of their own";
            controller.steps.push(Step::new(Severity::Error, format!("IngressClass {class}"), message));
        }
    }
    found
}

/// A controller with default flags, and with the ConfigMap that is named like a controller's.
fn assumed(inventory: &Inventory, home: Option<&str>) -> Controller {
    let maps = inventory.all("ConfigMap").filter(|map| home.is_none_or(|home| home == namespace(map)));
    let mut maps = maps.filter(|map| name(map).contains("nginx") && name(map).ends_with("-controller"));
    let (home, map) =
        maps.next().map_or((home.unwrap_or("ingress-nginx"), DEFAULT_NAME), |it| (namespace(it), name(it)));
    let flags = [format!("--configmap={home}/{map}"), format!("--publish-service={home}/{map}")];
    let container = serde_json::json!({"command": ["/nginx-ingress-controller"], "args": flags});
    let mut controller = Controller::new(inventory, Value::Null, Arguments::of(&container, home).unwrap_or_default());
    let message = "no Deployment or DaemonSet of ingress-nginx was found, so default flags are assumed. If yours has \
                   others, such as --default-ssl-certificate, run this again with its manifest or on its cluster";
    controller.steps.push(Step::new(Severity::Warning, "", message));
    controller
}

impl Controller {
    fn new(inventory: &Inventory, workload: Value, arguments: Arguments) -> Self {
        let own = arguments.get("ingress-class").unwrap_or("nginx");
        let controller = arguments.get("controller-class").unwrap_or("k8s.io/ingress-nginx");
        let is_served = |class: &&Value| {
            class["spec"]["controller"] == controller
                || (arguments.is_on("ingress-class-by-name") && name(class) == own)
        };
        let mut classes: BTreeSet<String> =
            inventory.all("IngressClass").filter(is_served).map(|class| name(class).to_owned()).collect();
        if classes.is_empty() && inventory.is_unseen(&ObjectRef::new(ObjectKind::IngressClass, "", own)) {
            classes.insert(own.to_owned());
        }
        let first = classes.get(own).or(classes.first()).map_or(own, String::as_str);
        // It also names a Service, so it must be a DNS label.
        let label =
            first.chars().take(48).map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
        let new_class = format!("meshgate-{}", String::from_iter(label)).trim_end_matches('-').to_owned();
        let steps = arguments.steps().collect();
        let is_default = |class: &Value| class["metadata"]["annotations"][IS_DEFAULT] == "true";
        let gets_new_ingresses =
            inventory.files.is_some() && inventory.all("IngressClass").filter(is_served).any(is_default);
        Controller { workload, arguments, classes, gets_new_ingresses, new_class, steps }
    }

    /// The value of the annotation `kubernetes.io/ingress.class` that it serves.
    pub fn annotation_class(&self) -> &str {
        self.arguments.get("ingress-class").unwrap_or("nginx")
    }

    /// The object that a flag names.
    pub fn named(&self, flag: &str, kind: ObjectKind) -> Option<ObjectRef> {
        inventory::reference(kind, self.arguments.get(flag)?)
    }

    /// The ConfigMaps that its flags name, and those that they name in turn.
    pub fn config_maps(&self, inventory: &Inventory) -> Vec<ObjectRef> {
        let mut maps: Vec<_> =
            CONFIG_MAPS.iter().filter_map(|(flag, _)| self.named(flag, ObjectKind::ConfigMap)).collect();
        let main = self.named("configmap", ObjectKind::ConfigMap).and_then(|main| inventory.get(&main));
        let keys = main.into_iter().flat_map(|main| entries(&main["data"]));
        let further = keys.filter(|(key, _)| HEADER_MAPS.contains(&key.as_str()));
        maps.extend(further.filter_map(|(_, value)| inventory::reference(ObjectKind::ConfigMap, text(value))));
        maps
    }

    /// Whether an Ingress has a class that this controller serves, or has already moved to its replacement.
    pub fn has_class_of(&self, ingress: &Value) -> bool {
        let annotation = ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str();
        match (ingress["spec"]["ingressClassName"].as_str(), annotation) {
            (Some(class), _) => self.classes.contains(class) || class == self.new_class,
            (None, Some(class)) => class == self.annotation_class() || class == self.new_class,
            // The API server gives an Ingress the default class when it creates it.
            (None, None) if self.gets_new_ingresses && ingress["metadata"]["uid"].is_null() => true,
            (None, None) => self.watches_without_class(ingress),
        }
    }

    /// Whether an Ingress names no class, and this controller serves such Ingresses.
    pub fn watches_without_class(&self, ingress: &Value) -> bool {
        ingress["spec"]["ingressClassName"].is_null()
            && ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].is_null()
            && self.arguments.is_on("watch-ingress-without-class")
    }

    /// The flag that makes this controller ignore an Ingress of its class.
    pub fn excluding_flag(&self, ingress: &Value) -> Option<&'static str> {
        if ingress["spec"]["ingressClassName"] == self.new_class.as_str() {
            return None;
        }
        if self.arguments.get("watch-namespace").is_some_and(|watched| watched != namespace(ingress)) {
            return Some("--watch-namespace");
        }
        let is_catch_all = !ingress["spec"]["defaultBackend"].is_null();
        (is_catch_all && self.arguments.is_on("disable-catch-all")).then_some("--disable-catch-all")
    }
}
