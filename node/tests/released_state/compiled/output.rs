//! Accumulates the changes that a compiler reports, and describes the result as text.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use meshgate_core::compile::{Compiler, ObjectStatus, PolicySummary};
use meshgate_core::intent::{Finding, ObjectRef};
use meshgate_core::snapshot::{ExtendedResource, Key, Kind, SnapshotId};
use meshgate_core::table::Table;
use meshgate_wire::{decode_extended, encode, encode_extended};

use super::mode::Input;

/// A larger resource is recorded as its hash.
const MAX_RECORDED_BYTES: usize = 2048;

/// Values by what they describe, such as `Gateway/shop/web status`.
pub type Entries = BTreeMap<String, String>;

pub struct Output {
    compiler: Compiler,
    table: Table,
    names: BTreeSet<ObjectRef>,
    resources: BTreeMap<Key, Option<ExtendedResource>>,
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
    statuses: BTreeMap<ObjectRef, Option<Arc<ObjectStatus>>>,
}

impl Output {
    pub fn new(compiler: Compiler) -> Self {
        Output {
            compiler,
            table: Table::default(),
            names: BTreeSet::new(),
            resources: BTreeMap::new(),
            findings: BTreeMap::new(),
            statuses: BTreeMap::new(),
        }
    }

    /// Compiles the input, and describes everything that is compiled so far.
    pub fn apply(&mut self, input: &Input) -> Entries {
        let compiled =
            self.compiler.apply_all(Vec::from_iter(input.objects.clone()), Vec::from_iter(input.rejections.clone()));
        let resources = self.compiler.with_extensions(compiled.resources);
        self.table = self.table.update_extended(SnapshotId::default(), &resources).0;
        self.names.extend(input.objects.keys().chain(input.rejections.keys()).cloned());
        self.names.retain(|name| self.compiler.is_declared(name));
        self.resources.extend(resources);
        self.findings.extend(compiled.findings);
        self.statuses.extend(compiled.statuses);

        let mut entries = Entries::new();
        self.describe_resources(&mut entries);
        self.names.iter().for_each(|name| self.describe_object(name, &mut entries));
        self.statuses.values().flatten().for_each(|status| describe_status(status, &mut entries));
        for finding in self.findings.values().flatten().chain(&self.table.findings()) {
            entries.entry(finding_name(finding)).or_default().push_str(&format!("{} ", finding.message));
        }
        entries
    }

    fn describe_resources(&self, entries: &mut Entries) {
        for (key, resource) in &self.resources {
            let Some(resource) = resource else { continue };
            let name = format!("resource {} {}/{}", key.kind.code(), key.namespace, key.name);
            let bytes = encode_extended(resource);
            let bare = encode(&self.compiler.resources()[key]);
            if bare != bytes {
                entries.insert(format!("{name} without extensions"), hash(&bare));
            }
            entries.insert(name, if bytes.len() > MAX_RECORDED_BYTES { hash(&bytes) } else { STANDARD.encode(bytes) });
        }
    }

    /// Adds what `meshctl describe` and `meshctl policies` ask the compiler.
    fn describe_object(&self, name: &ObjectRef, entries: &mut Entries) {
        let mut add = |what, values| add_list(entries, name, what, values);
        add("details", self.compiler.details_of(name).iter().map(|it| format!("{}: {}", it.name, it.value)).collect());
        add("users", self.compiler.users_of(name).into_iter().map(object_name).collect());
        add("policies", self.compiler.policies_for(name).iter().map(object_name).collect());
        add("not served", Vec::from_iter(self.compiler.why_not_served(name)));
        if PolicySummary::kinds().any(|kind| kind == name.kind) {
            let summary = self.compiler.policy_summary(name);
            add("targets", summary.targets);
            add("effects", summary.effects);
            add("pods", summary.pods.iter().map(usize::to_string).collect());
            add("inactive", Vec::from_iter(summary.why_inactive));
        }
    }
}

/// Leaves out a class's list of features, which grows.
fn describe_status(status: &ObjectStatus, entries: &mut Entries) {
    let mut parts = vec![format!("generation {}", status.generation)];
    parts.extend(status.key.iter().map(|key| format!("key {key}")));
    parts.extend(status.gateway.iter().map(|key| format!("gateway {key}")));
    parts.extend(status.asks.iter().map(|asks| format!("{asks:?}")));
    parts.extend((status.attached_sets > 0).then(|| format!("{} sets", status.attached_sets)));
    parts.extend(status.parents.iter().map(|it| format!("[{}] {:?}", it.scope, it.reference)));
    add_list(entries, &status.object, "status", parts);
    let listeners = status.listeners.iter().map(|it| format!("{}:{} {:?} {}", it.name, it.port, it.kinds, it.attached));
    add_list(entries, &status.object, "listeners", listeners.collect());
    let conditions = status
        .conditions
        .iter()
        .map(|it| format!("[{}] {}={} {} {:?}", it.scope, it.kind, it.status, it.reason, it.message));
    add_list(entries, &status.object, "conditions", conditions.collect());
}

fn add_list(entries: &mut Entries, object: &ObjectRef, what: &str, values: Vec<String>) {
    if !values.is_empty() {
        entries.insert(format!("{} {what}", object_name(object)), values.join("; "));
    }
}

fn hash(bytes: &[u8]) -> String {
    format!("{} bytes, hash {}", bytes.len(), &blake3::hash(bytes).to_hex()[..16])
}

pub fn object_name(object: &ObjectRef) -> String {
    format!("{}/{}/{}", object.kind.name(), object.namespace, object.name)
}

fn finding_name(finding: &Finding) -> String {
    let object = finding.object.as_ref().map(object_name).unwrap_or_default();
    format!("{object} {} {:?} [{}]", finding.code, finding.severity, finding.field)
}

pub fn finding_text(finding: &Finding) -> String {
    format!("{} = {}", finding_name(finding), finding.message)
}

/// A resource's line, with the fields in place of the bytes. `None` for any other line.
pub fn decode_line(line: &str) -> Option<String> {
    let (name, value) = line.split_once(" = ")?;
    let code = name.split_once(" resource ")?.1.split(' ').next()?.parse().ok()?;
    let bytes = STANDARD.decode(value).ok()?;
    Some(format!("{name} = {}: {:?}", hash(&bytes), decode_extended(Kind::from_code(code), &bytes.clone().into())))
}
