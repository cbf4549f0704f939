//! Gives the custom resources of a Helm release the `spec` that the chart rendered.
//!
//! Without server-side apply, Helm patches a custom resource with the difference between two revisions, and never
//! compares it with the live object. After an adoption or a failed upgrade, that loses changes.

use anyhow::Context as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use meshgate_core::object::ObjectRef;
use serde_json::{Map, Value, json};

use super::kinds::KINDS;

/// The field manager of Helm's command. Programs that embed Helm have other names.
const HELM: &str = "helm";

/// In a set of managed fields, the annotation that Helm puts on every object of a release.
const RELEASE_ANNOTATION: &str = "/f:metadata/f:annotations/f:meta.helm.sh~1release-name";

/// Sets the `spec` of the object that `manifest`, which is JSON, describes. A field that the manifest lacks stays only if
/// a manager other than Helm owns it. Returns the object's name if it had to be changed.
///
/// # Errors
/// The manifest is invalid, or a request failed.
pub async fn apply(client: Client, manifest: &str) -> anyhow::Result<Option<ObjectRef>> {
    let wanted: DynamicObject = serde_json::from_str(manifest).context("invalid manifest")?;
    let types = wanted.types.as_ref().context("the manifest needs an apiVersion and a kind")?;
    let watched = KINDS.iter().find(|watched| watched.kind.name() == types.kind);
    let watched = watched.with_context(|| format!("unknown kind {}", types.kind))?;
    let spec = wanted.data.get("spec").filter(|spec| spec.is_object()).context("the manifest needs a spec")?;
    let name = ObjectRef::new(watched.kind, &wanted.namespace().unwrap_or_default(), &wanted.name_any());
    let resource = watched.resource(types.api_version.rsplit('/').next().unwrap_or_default());
    let api: Api<DynamicObject> = match watched.kind.is_namespaced() {
        true => Api::namespaced_with(client, &name.namespace, &resource),
        false => Api::all_with(client, &resource),
    };
    let live = api.get(&name.name).await.with_context(|| format!("cannot read {name}"))?;
    let helm = release_manager(live.managed_fields());
    let others = live.managed_fields().iter().filter(|it| ![Some(helm), Some(HELM)].contains(&it.manager.as_deref()));
    let foreign: Vec<&Value> = others.filter_map(|entry| entry.fields_v1.as_ref()?.0.get("f:spec")).collect();
    let Some(changes) = merge_patch(&live.data["spec"], spec, &foreign) else { return Ok(None) };
    let patch = json!({"spec": changes});
    // Under Helm's name, the fields count as the release's in the next run, and when Helm moves to server-side apply.
    let options = PatchParams { field_manager: Some(helm.to_owned()), ..PatchParams::default() };
    let patched = api.patch(&name.name, &options, &Patch::Merge(&patch)).await;
    patched.with_context(|| format!("{name} needs the merge patch {patch}"))?;
    Ok(Some(name))
}

/// The field manager that has put the object in its release.
fn release_manager(entries: &[ManagedFieldsEntry]) -> &str {
    let manager = entries.iter().find_map(|entry| {
        entry.fields_v1.as_ref()?.0.pointer(RELEASE_ANNOTATION)?;
        entry.manager.as_deref()
    });
    manager.unwrap_or(HELM)
}

/// The JSON merge patch from `live` to `wanted`, if one is needed. An absent field is null. `foreign` has the sets of
/// fields that other managers own in this value.
fn merge_patch(live: &Value, wanted: &Value, foreign: &[&Value]) -> Option<Value> {
    // An empty set stands for a scalar, or for a list or map that is owned as a whole.
    let is_foreign = !live.is_object() && !foreign.is_empty() || foreign.contains(&&json!({}));
    if live == wanted || wanted.is_null() && is_foreign {
        return None;
    }
    let is_merged = live.is_object() && (wanted.is_object() || wanted.is_null() && !foreign.is_empty());
    if !is_merged {
        return Some(wanted.clone());
    }
    let field = |key: &String| {
        let foreign: Vec<&Value> = foreign.iter().filter_map(|fields| fields.get(format!("f:{key}"))).collect();
        Some((key.clone(), merge_patch(&live[key], &wanted[key], &foreign)?))
    };
    let keys = [live, wanted].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
    let patch: Map<String, Value> = keys.filter_map(field).collect();
    (!patch.is_empty()).then(|| patch.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patch_changes_adds_and_removes_fields() {
        let live = json!({"service": {"ranges": ["a", "b"], "type": "NodePort"}, "timeouts": {"idle": "1s"}});
        let wanted = json!({"service": {"ranges": ["a"], "type": "NodePort"}, "http3": false, "unset": null});
        let patch = json!({"service": {"ranges": ["a"]}, "timeouts": null, "http3": false});
        assert_eq!(merge_patch(&live, &wanted, &[]), Some(patch));
        assert_eq!(merge_patch(&live, &live, &[]), None);
    }

    #[test]
    fn a_field_of_another_manager_stays_unless_the_manifest_sets_it() {
        let live = json!({"service": {"name": "a", "type": "NodePort"}, "nodeSelector": {"a": "b"}, "http3": true});
        let foreign = json!({"f:service": {"f:name": {}}, "f:nodeSelector": {}, "f:http3": {}});
        let patch = json!({"service": {"type": null}, "http3": false});
        assert_eq!(merge_patch(&live, &json!({"http3": false}), &[&foreign]), Some(patch));
    }

    #[test]
    fn a_program_that_embeds_helm_is_recognized_by_the_release_annotation() {
        let annotation = json!({"f:metadata": {"f:annotations": {"f:meta.helm.sh/release-name": {}}}});
        let entries = json!([
            {"manager": "kubectl-edit", "fieldsV1": {"f:spec": {}}},
            {"manager": "helm-controller", "fieldsV1": annotation},
        ]);
        let entries: Vec<ManagedFieldsEntry> = serde_json::from_value(entries).unwrap();
        assert_eq!(release_manager(&entries), "helm-controller");
        assert_eq!(release_manager(&entries[..1]), HELM);
    }
}
