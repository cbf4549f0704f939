//! The sleeper's two kinds of writes to the API server: a workload's replicas, and Events about it.

use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use meshgate_core::sleep::Scaling;
use meshgate_runtime::warn_throttled;
use serde_json::json;
use tracing::info;

use super::workload::{Workload, WorkloadName, resource};
use crate::kubernetes::events::{self, NORMAL, WARNING};
use crate::kubernetes::raw::Raw;
use crate::kubernetes::reader::explain;

/// How a scaling has ended.
pub(super) enum Scaled {
    Done,
    /// It has had no effect, and will have none.
    Refused,
    /// It may still take effect.
    Unknown,
}

/// Changes the replicas, unless the workload has changed, and records an Event.
pub(super) fn scale(
    client: Client,
    scaling: &Scaling<WorkloadName>,
    workload: &Workload,
) -> impl Future<Output = Scaled> + use<> {
    let (name, meta, resource) = (scaling.workload.clone(), workload.meta.clone(), resource(scaling.workload.kind));
    let (replicas, reason, message) = match scaling.wakes {
        true => (workload.wake_replicas, "Waking", format!("Scaled from 0 to {} replicas", workload.wake_replicas)),
        false => (0, "Sleeping", format!("Scaled to 0 replicas after {} without traffic", workload.period_text)),
    };
    async move {
        let api: Api<Raw> = Api::namespaced_with(client.clone(), &name.namespace, &resource);
        let patch = json!({"metadata": {"resourceVersion": meta.resource_version}, "spec": {"replicas": replicas}});
        let params = PatchParams { field_manager: Some("meshgate".to_owned()), ..PatchParams::default() };
        let event = match api.patch_scale(&name.name, &params, &Patch::Merge(patch)).await {
            Ok(_) => {
                info!(workload = %name, replicas, "scaled a workload");
                events::event(&resource, &meta, NORMAL, reason, message)
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => return Scaled::Refused,
            Err(error) => {
                warn_throttled!(workload = %name, "cannot scale a workload to {replicas} replicas: {}", explain(&error));
                return match error {
                    kube::Error::Api(status) if status.code < 500 => Scaled::Refused,
                    _ => Scaled::Unknown,
                };
            }
        };
        record(&client, event).await;
        Scaled::Done
    }
}

/// Records the Event about a workload that cannot sleep.
pub(super) fn warn(
    client: Client,
    name: &WorkloadName,
    workload: &Workload,
    message: String,
) -> impl Future<Output = ()> + use<> {
    let event = events::event(&resource(name.kind), &workload.meta, WARNING, "CannotSleep", message);
    async move { record(&client, event).await }
}

async fn record(client: &Client, event: k8s_openapi::api::core::v1::Event) {
    if let Err(error) = events::create(client, &event).await {
        warn_throttled!("cannot create the Event about a workload: {}", explain(&error));
    }
}
