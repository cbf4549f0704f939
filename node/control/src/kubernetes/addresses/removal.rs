//! Deletes the Services of Gateways and Ingress classes after an uninstall, so that no load balancer stays behind.

use anyhow::Context;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Service;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, ResourceExt as _};

use super::names;
use crate::kubernetes::view::MANAGED_BY;

/// Returns the Services that it has deleted, as `NAMESPACE/NAME`. Those in `keep`, in the same form, stay. It deletes
/// nothing and returns `None` while the reconcilers' Deployment exists.
///
/// # Errors
/// A request failed.
pub async fn remove_services(
    client: Client,
    namespace: &str,
    deployment: &str,
    keep: &[String],
) -> anyhow::Result<Option<Vec<String>>> {
    remove_services_in(client, namespace, deployment, keep, None).await
}

/// Like [`remove_services`], but only in the `served` namespaces. `None` stands for all.
///
/// # Errors
/// A request failed.
pub async fn remove_services_in(
    client: Client,
    namespace: &str,
    deployment: &str,
    keep: &[String],
    served: Option<&[String]>,
) -> anyhow::Result<Option<Vec<String>>> {
    let reconcilers = Api::<Deployment>::namespaced(client.clone(), namespace).get_metadata_opt(deployment).await;
    let reconcilers = reconcilers.with_context(|| format!("cannot read Deployment {namespace}/{deployment}"))?;
    if reconcilers.is_some_and(|found| found.metadata.deletion_timestamp.is_none()) {
        return Ok(None);
    }
    let managed = ListParams::default().labels(&format!("{}={}", MANAGED_BY.0, MANAGED_BY.1));
    let apis: Vec<Api<Service>> = match served {
        Some(served) => served.iter().map(|namespace| Api::namespaced(client.clone(), namespace)).collect(),
        None => vec![Api::all(client.clone())],
    };
    let mut services = Vec::new();
    for api in apis {
        services.extend(api.list_metadata(&managed).await.context("cannot list Services")?);
    }
    let mut deleted = Vec::new();
    for service in services.iter().filter(|service| service.annotations().contains_key(names::GATEWAY)) {
        let (namespace, name) = (service.namespace().unwrap_or_default(), service.name_any());
        let full_name = format!("{namespace}/{name}");
        if keep.contains(&full_name) {
            continue;
        }
        match Api::<Service>::namespaced(client.clone(), &namespace).delete(&name, &DeleteParams::default()).await {
            Ok(_) => deleted.push(full_name),
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(error).with_context(|| format!("cannot delete Service {full_name}")),
        }
    }
    Ok(Some(deleted))
}
