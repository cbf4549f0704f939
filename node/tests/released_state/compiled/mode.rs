//! The ways in which each case is read and compiled.

use std::collections::BTreeMap;
use std::fs;

use meshgate_api::translate::{code, reserve_addresses};
use meshgate_api::{Directory, translate};
use meshgate_core::compile::{AddressMode, Allocations, AmbientMode, Compiler, Settings};
use meshgate_core::intent::{Finding, Object, ObjectRef, ObjectRejection};
use serde_json::Value;

use super::output::{finding_text, object_name};

/// The Service that a case treats as one that meshgate created for a Gateway.
const GATEWAY_SERVICE: &str = "of-gateway";

#[derive(Clone, Copy)]
pub enum Mode {
    /// A source folder, with the default settings.
    Folder,
    /// Objects from an API server, with the ambient mesh.
    Cluster,
    /// Objects from an API server, without a mesh, and beside peers of 0.1.0.
    OlderPeers,
}

/// What a source makes of one step's manifests.
#[derive(Default)]
pub struct Input {
    pub objects: BTreeMap<ObjectRef, Option<Object>>,
    pub rejections: BTreeMap<ObjectRef, Option<ObjectRejection>>,
    findings: Vec<Finding>,
}

impl Mode {
    pub const ALL: [Mode; 3] = [Mode::Folder, Mode::Cluster, Mode::OlderPeers];

    pub fn letter(self) -> char {
        match self {
            Mode::Folder => 'f',
            Mode::Cluster => 'c',
            Mode::OlderPeers => 'o',
        }
    }

    pub fn compiler(self) -> Compiler {
        let default = Settings { sealing_key: Some([7; 32]), ..Settings::default() };
        let settings = match self {
            Mode::Folder => default,
            Mode::Cluster => {
                let addresses = AddressMode::Service { ports: 20_000..=29_999 };
                Settings { addresses, ambient: AmbientMode::Enabled, http3: true, ..default }
            }
            Mode::OlderPeers => Settings { ambient: AmbientMode::Disabled, mesh: false, ..default },
        };
        let mut compiler = Compiler::new(settings, Allocations::new());
        compiler.serve_older_peers(matches!(self, Mode::OlderPeers));
        compiler
    }

    pub fn read(self, manifests: &str) -> Input {
        match self {
            Mode::Folder => Input::from_folder(manifests),
            Mode::Cluster | Mode::OlderPeers => Input::from_cluster(manifests),
        }
    }
}

impl Input {
    fn from_folder(manifests: &str) -> Input {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("step.yaml"), manifests).unwrap();
        let batch = Directory::open(folder.path()).unwrap().read().unwrap();
        Input { objects: batch.changes.into_iter().collect(), findings: batch.findings.to_vec(), ..Input::default() }
    }

    fn from_cluster(manifests: &str) -> Input {
        let mut input = Input::default();
        for document in manifests.split("\n---\n") {
            let translated = translate(serde_json::from_str(document).unwrap(), "");
            input.findings.extend(translated.findings);
            let Some(name) = translated.name else { continue };
            if let Some(object) = translated.object {
                let object = if &*name.name == GATEWAY_SERVICE { reserve_addresses(object) } else { Some(object) };
                input.objects.insert(name.clone(), object);
            }
            input.rejections.insert(name, translated.refusal);
        }
        input
    }

    /// The changes that lead from `step` back to `base`.
    pub fn undo(step: &Input, base: &Input) -> Input {
        let object = |name: &ObjectRef| (name.clone(), base.objects.get(name).cloned().flatten());
        let rejection = |name: &ObjectRef| (name.clone(), base.rejections.get(name).cloned().flatten());
        Input {
            objects: step.objects.keys().map(object).collect(),
            rejections: step.rejections.keys().map(rejection).collect(),
            findings: Vec::new(),
        }
    }

    /// A line for each object that has extensions, and for each finding that does not depend on the date.
    pub fn describe(&self) -> Vec<String> {
        let findings = self.findings.iter().filter(|finding| finding.code != code::EXPIRED);
        let extensions = self.objects.values().flatten().filter_map(|object| {
            let mut fields = serde_json::to_value(object.meta.extensions()).unwrap();
            fields.sort_all_objects();
            prune(&mut fields).then(|| format!("{} extensions = {fields}", object_name(&object.meta.object)))
        });
        findings.map(|finding| format!("source: {}", finding_text(finding))).chain(extensions).collect()
    }
}

/// Removes empty fields, so that a field of a later version makes no difference. Returns whether anything is left.
fn prune(value: &mut Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => {
            for item in &mut *items {
                prune(item);
            }
            !items.is_empty()
        }
        Value::Object(fields) => {
            fields.retain(|_, field| prune(field));
            !fields.is_empty()
        }
        other => *other != 0,
    }
}
