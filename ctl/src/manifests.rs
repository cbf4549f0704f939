//! Reads the manifests that `-f` names, and compiles them as the leader would.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use meshgate_api::manifests::{Offline, Summary};
use meshgate_core::compile::{Allocations, Compiler, Settings};
use meshgate_core::intent::IngressClass;
use meshgate_core::object::{Meta, Object, ObjectChange, ObjectKind, ObjectRef, Spec};
use meshgate_core::resource::{Resource, ResourceChange};
use meshgate_core::snapshot::{Key, Kind, SnapshotId};
use meshgate_core::table::Table;

use crate::failure::Failure;
use crate::output::Finding;
use crate::screen::note;

/// A set of compiled manifests.
pub struct Manifests {
    /// What was read.
    pub summary: Summary,
    /// All findings.
    pub findings: Vec<Finding>,
    /// The errors among them that left out a file, a document or an object.
    pub unread: Vec<Finding>,
    /// The namespaces that are declared or have an object.
    pub namespaces: BTreeSet<String>,
    /// The routing table that peers would build.
    pub table: Table,
}

impl Manifests {
    /// Reads and compiles files, folders and `-`, and prints how much it read. The Ingresses of `ingress_class` count
    /// as served. Fails if there is nothing to check, because an empty report would look like a clean one.
    pub fn read(paths: &[PathBuf], ingress_class: Option<String>) -> Result<Self, Failure> {
        let mut read = Offline::read(paths, ingress_class.clone()).map_err(Failure::Local)?;
        note(&read.summary.to_string());
        let mut objects = std::mem::take(&mut read.objects);
        let left_out = read.findings.iter().filter(|it| it.object.as_ref().is_none_or(|name| !read.is_valid(name)));
        let unread: Vec<Finding> = left_out.map(Finding::from).filter(|finding| finding.severity == "error").collect();
        if read.summary.objects == 0 && read.findings.is_empty() {
            return Err(Failure::Usage("-f names no Kubernetes objects".to_owned()));
        }
        let namespace_of = |it: &ObjectRef| {
            if it.kind == ObjectKind::Namespace { it.name.to_string() } else { it.namespace.to_string() }
        };
        let namespaces = objects.iter().map(|(object, _)| namespace_of(object)).collect();
        let settings = Settings::default();
        if let Some(name) = ingress_class {
            match count_ingresses(&objects, &name) {
                Ok(count) => note(&format!("{count} Ingress{} of class {name}.", if count == 1 { "" } else { "es" })),
                Err(problem) if unread.is_empty() => return Err(Failure::Usage(problem)),
                // The Ingresses may be among what could not be read, which the report must show.
                Err(problem) => note(&format!("So far {problem}.")),
            }
            let [theirs, ours] = adopted(&settings, name);
            let is_there = objects.iter().any(|(object, _)| *object == theirs.0);
            objects.extend((!is_there).then_some(theirs).into_iter().chain([ours]));
        }
        let mut compiler = Compiler::new(settings, Allocations::new());
        let egress_policies = egress_policies(objects.iter().filter_map(|(_, object)| object.as_ref()));
        let compilation = compiler.compile(objects, Vec::new());
        let mut compiled: Vec<_> = compilation.findings.into_iter().flat_map(|(_, found)| found).collect();
        let (table, _) = Table::default().apply(SnapshotId::default(), &resources(&compiler));
        let (table, _) = table.apply(SnapshotId::default(), &egress_policies);
        compiled.extend(table.analyze());
        read.locate(&mut compiled);
        let findings = compiled.iter().chain(&read.findings).map(Finding::from).collect();
        Ok(Manifests { summary: read.summary, findings, unread, namespaces, table })
    }
}

/// All compiled resources, as changes to an empty table.
pub fn resources(compiler: &Compiler) -> Vec<ResourceChange> {
    compiler
        .compiled_resources()
        .iter()
        .map(|(key, resource)| (key.clone(), Some(Arc::new(resource.clone()))))
        .collect()
}

/// The declared EgressPolicies, as changes to a table. The compiler publishes them only if a namespace is enrolled, but an
/// application's files seldom have their Namespace.
pub fn egress_policies<'o>(objects: impl Iterator<Item = &'o Object>) -> Vec<ResourceChange> {
    let change = |object: &Object| {
        let Spec::EgressPolicy(declared) = &object.spec else { return None };
        let key = Key::new(Kind::EGRESS_POLICY, &object.meta.object.namespace, &object.meta.object.name);
        Some((key, Some(Arc::new(Resource::EgressPolicy(Arc::clone(&declared.policy))))))
    };
    objects.filter_map(change).collect()
}

/// Counts the Ingresses that have the class `name` or no class. The error says which classes there are instead.
fn count_ingresses(objects: &[ObjectChange], name: &str) -> Result<usize, String> {
    let ingresses = objects.iter().filter_map(|(_, object)| match &object.as_ref()?.spec {
        Spec::Ingress(ingress) => Some(ingress.class.as_deref()),
        _ => None,
    });
    let (ours, others): (Vec<_>, Vec<_>) = ingresses.partition(|class| class.is_none_or(|class| class == name));
    if !ours.is_empty() {
        return Ok(ours.len());
    }
    let there: BTreeSet<&str> = others.into_iter().flatten().collect();
    let there = match there.is_empty() {
        true => "or of any other class".to_owned(),
        false => format!("only of {}", there.into_iter().collect::<Vec<_>>().join(", ")),
    };
    Err(format!("the manifests have no Ingress of class {name}, {there}"))
}

/// Synthesizes the foreign IngressClass `name`, and a meshgate IngressClass that also serves it.
pub fn adopted(settings: &Settings, name: String) -> [ObjectChange; 2] {
    let class = |name: &str, controller: &str, also| {
        let object = ObjectRef::new(ObjectKind::IngressClass, "", name);
        let class = IngressClass { controller: controller.to_owned(), is_default: false, also, parameters: None };
        let spec = Spec::IngressClass(class);
        (object.clone(), Some(Object::new(Meta::new(object), spec)))
    };
    [class(&name, "", Vec::new()), class("meshgate-would-serve", &settings.ingress_controller, vec![name.clone()])]
}
