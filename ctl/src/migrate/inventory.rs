//! The objects of a cluster or of files, both as written and as translated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use meshgate_api::manifests::Offline;
use meshgate_api::translation::{code, translate};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef};
use serde_json::Value;

use crate::failure::Failure;
use crate::output::migrate::Step;
use crate::screen::note;

/// Findings that do not concern a migration: ingress-nginx ignores other implementations' policies too, and the
/// cluster has the classes and endpoints that files lack.
const IRRELEVANT: [&str; 4] = [code::UNPROTECTED, code::OTHER_CONTROLLER, code::NO_ENDPOINTS, code::PORT_NAME];

/// Everything that was read.
#[derive(Default)]
pub struct Inventory {
    /// The objects as written, by kind, namespace and name. There are no Secrets among them.
    manifests: BTreeMap<(String, String, String), Value>,
    /// The valid objects.
    pub objects: BTreeMap<ObjectRef, Object>,
    /// The findings that need no compilation.
    pub findings: Vec<Finding>,
    /// What could not be read.
    pub steps: Vec<Step>,
    /// The kinds of which the cluster did not show all objects.
    pub hidden_kinds: BTreeSet<&'static str>,
    /// The objects that the cluster did not show.
    pub hidden: BTreeSet<ObjectRef>,
    /// The files, unless a cluster was read.
    pub files: Option<Offline>,
}

impl Inventory {
    /// Reads files as `analyze` does.
    pub fn from_files(paths: &[PathBuf]) -> Result<Self, Failure> {
        let (mut read, manifests) = Offline::read_with_manifests(paths).map_err(Failure::Local)?;
        note(&read.summary.to_string());
        let mut inventory = Inventory::default();
        manifests.into_iter().for_each(|manifest| inventory.keep(manifest));
        inventory.objects.extend(read.objects.drain(..).filter_map(|(name, object)| Some((name, object?))));
        // Secrets in files are often encrypted, or have lost their keys.
        let is_unusable_secret = |name: &ObjectRef| name.kind == ObjectKind::Secret && !read.is_valid(name);
        let matters =
            |it: &&Finding| !IRRELEVANT.contains(&it.code) && !it.object.as_ref().is_some_and(is_unusable_secret);
        inventory.findings = read.findings.iter().filter(matters).cloned().collect();
        Ok(Inventory { files: Some(read), ..inventory })
    }

    /// Adds an object of a cluster, and translates it as the leader would.
    pub fn add(&mut self, manifest: Value) {
        if ObjectKind::ALL.iter().any(|kind| manifest["kind"] == kind.name()) {
            let translated = translate(manifest.clone(), "");
            self.findings.extend(translated.findings);
            self.objects.extend(translated.name.zip(translated.object));
        }
        self.keep(manifest);
    }

    /// Of two declarations, the first counts.
    fn keep(&mut self, manifest: Value) {
        let kind = text(&manifest["kind"]);
        let namespace = if kind == "IngressClass" { "" } else { namespace(&manifest) };
        let key = (kind.to_owned(), namespace.to_owned(), name(&manifest).to_owned());
        self.manifests.entry(key).or_insert(manifest);
    }

    /// The manifests of a kind, by namespace and name.
    pub fn all(&self, kind: &'static str) -> impl Iterator<Item = &Value> {
        let from = self.manifests.range((kind.to_owned(), String::new(), String::new())..);
        from.take_while(move |(key, _)| key.0 == kind).map(|(_, manifest)| manifest)
    }

    /// The manifest of an object.
    pub fn get(&self, object: &ObjectRef) -> Option<&Value> {
        self.manifests.get(&(object.kind.name().to_owned(), object.namespace.to_string(), object.name.to_string()))
    }

    /// Whether an object was not read, but may exist.
    pub fn is_unseen(&self, object: &ObjectRef) -> bool {
        let is_hidden = self.hidden_kinds.contains(object.kind.name()) || self.hidden.contains(object);
        let may_exist = self.files.is_some() || object.kind == ObjectKind::Secret || is_hidden;
        may_exist && self.get(object).is_none() && !self.objects.contains_key(object)
    }

    /// The ConfigMaps that annotations name.
    pub fn referenced_config_maps(&self) -> impl Iterator<Item = ObjectRef> {
        self.objects.values().flat_map(Object::refers_to).filter(|name| name.kind == ObjectKind::ConfigMap)
    }
}

/// A string; empty for any other value.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items of a list; none for any other value.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The entries of a map; none for any other value.
pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The name in a manifest.
pub fn name(manifest: &Value) -> &str {
    text(&manifest["metadata"]["name"])
}

/// The namespace in a manifest.
pub fn namespace(manifest: &Value) -> &str {
    manifest["metadata"]["namespace"].as_str().filter(|it| !it.is_empty()).unwrap_or("default")
}

/// Parses `namespace/name`.
pub fn reference(kind: ObjectKind, text: &str) -> Option<ObjectRef> {
    let (namespace, name) = text.trim().split_once('/')?;
    let is_name = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphanumeric())
            && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.')
    };
    (is_name(namespace) && is_name(name)).then(|| ObjectRef::new(kind, namespace, name))
}

/// Formats `namespace/name`.
pub fn path(object: &ObjectRef) -> String {
    format!("{}/{}", object.namespace, object.name)
}
