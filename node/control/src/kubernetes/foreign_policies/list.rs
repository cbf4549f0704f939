//! Lists the pod network's policies of every kind that the API server serves, and waits until they change.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIGroup;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use tokio::time::timeout;
use tracing::debug;

use super::kinds::{CALICO, CALICO_STORAGE, KINDS, PolicyKind, PolicyName};
use super::scope::Policies;
use super::specs::is_enforced;
use crate::kubernetes::raw::Raw;
use crate::kubernetes::reader::explain;

/// Timeout for each step of a check. A new leader waits for the first check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Objects in one response.
const PAGE: u32 = 1000;

/// The policies of one kind that the operator has not accepted.
#[derive(Default)]
pub(super) struct Listed {
    pub policies: Policies,
    /// Those that meshgate enforces itself, which are not among `policies`.
    pub enforced: Policies,
    /// `None` if the kind is not served.
    position: Option<Position>,
}

/// Where a watch continues a list.
struct Position {
    resource: ApiResource,
    version: String,
    /// Whether an edit can change a policy's scope.
    has_selectors: bool,
}

#[derive(Clone)]
pub(super) struct CheckError {
    pub message: String,
    pub is_forbidden: bool,
    /// Whether the API server did not even list its groups.
    pub is_outage: bool,
}

/// One result for each of [`KINDS`].
pub(super) async fn all(client: &Client, accepted: &BTreeSet<PolicyName>) -> Vec<Result<Listed, CheckError>> {
    // Discovery comes first, because a list without permission is forbidden even if the kind does not exist.
    let mut groups = match in_time(client.list_api_groups()).await {
        Ok(served) => served.groups,
        Err(error) => return KINDS.map(|_| Err(CheckError { is_outage: true, ..error.clone() })).into(),
    };
    groups.retain(|group| KINDS.iter().any(|kind| kind.group == group.name));
    let is_served = |name: &str| groups.iter().any(|group| group.name == name);
    if is_served(CALICO_STORAGE) && is_served(CALICO) && has_calico_server(client).await {
        groups.retain(|group| group.name != CALICO);
    }
    let served = join_all(groups.iter().map(|group| in_time(discover(client, group)))).await;
    let groups = &groups;
    let served = &served;
    let of_kind = |kind: PolicyKind| async move {
        let Some(group) = groups.iter().position(|group| group.name == kind.group) else {
            return Ok(Listed::default());
        };
        let resources = served[group].as_ref().map_err(CheckError::clone)?;
        match resources.iter().find(|resource| resource.plural == kind.resource) {
            Some(resource) => in_time(list(client, kind, resource, accepted)).await,
            None => Ok(Listed::default()),
        }
    };
    join_all(KINDS.map(of_kind)).await
}

/// Whether Calico's newer group is not one of CRDs. Its API server only repeats the older group, and hides the tiers for
/// which a client has no further permission.
async fn has_calico_server(client: &Client) -> bool {
    let kind = GroupVersionKind::gvk("apiregistration.k8s.io", "v1", "APIService");
    let services: Api<Raw> = Api::all_with(client.clone(), &ApiResource::from_gvk(&kind));
    in_time(services.get("v3.projectcalico.org")).await.is_ok_and(|found| found.value["spec"]["service"].is_object())
}

async fn in_time<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, CheckError> {
    let (message, is_forbidden) = match timeout(CHECK_TIMEOUT, request).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(error)) => (explain(&error), matches!(error, kube::Error::Api(status) if status.code == 403)),
        Err(_) => (format!("no response within {CHECK_TIMEOUT:?}"), false),
    };
    Err(CheckError { message, is_forbidden, is_outage: false })
}

/// The resources of a group, with those of its preferred version first.
async fn discover(client: &Client, group: &APIGroup) -> kube::Result<Vec<ApiResource>> {
    let mut found = Vec::new();
    for version in &group.versions {
        for resource in client.list_api_group_resources(&version.group_version).await?.resources {
            let kind = GroupVersionKind::gvk(&group.name, &version.version, &resource.kind);
            found.push(ApiResource::from_gvk_with_plural(&kind, &resource.name));
        }
    }
    Ok(found)
}

async fn list(
    client: &Client,
    kind: PolicyKind,
    resource: &ApiResource,
    accepted: &BTreeSet<PolicyName>,
) -> kube::Result<Listed> {
    let api: Api<Raw> = Api::all_with(client.clone(), resource);
    let (mut policies, mut enforced) = (Policies::default(), Policies::default());
    let mut page = ListParams::default().limit(PAGE);
    loop {
        let (items, metadata) = if kind.scope.is_some() {
            let list = api.list(&page).await?;
            (list.items, list.metadata)
        } else {
            let list = api.list_metadata(&page).await?;
            (list.items.into_iter().map(Raw::from).collect(), list.metadata)
        };
        for policy in items {
            let namespace = policy.meta().namespace.as_deref().filter(|namespace| !namespace.is_empty());
            let name = kind.policy(namespace, &policy.name_any());
            match namespace {
                _ if accepted.contains(&name) => {}
                Some(namespace) => policies.add_namespaced(namespace, &name.0),
                None => {
                    let list = if is_enforced(resource, &policy.value) { &mut enforced } else { &mut policies };
                    list.add_cluster_wide(kind.scope.map(|read| read(&policy.value)).unwrap_or_default(), &name.0);
                }
            }
        }
        page.continue_token = metadata.continue_.filter(|token| !token.is_empty());
        if page.continue_token.is_none() {
            let version = metadata.resource_version.unwrap_or_default();
            let position = Position { resource: resource.clone(), version, has_selectors: kind.scope.is_some() };
            return Ok(Listed { policies, enforced, position: Some(position) });
        }
    }
}

/// Returns once one of the lists is outdated. A watch that fails or ends leaves its kind to the next regular check.
pub(super) async fn next_change(client: &Client, results: &[Result<Listed, CheckError>]) {
    let mut watches = FuturesUnordered::new();
    for list in results.iter().flatten() {
        watches.extend(list.position.as_ref().map(|position| changes(client, position)));
    }
    while let Some(result) = watches.next().await {
        match result {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => debug!("cannot watch policies of the pod network: {}", explain(&error)),
        }
    }
    std::future::pending().await
}

async fn changes(client: &Client, position: &Position) -> kube::Result<bool> {
    let api: Api<Raw> = Api::all_with(client.clone(), &position.resource);
    let mut events = pin!(api.watch_metadata(&WatchParams::default(), &position.version).await?);
    while let Some(event) = events.next().await {
        match event? {
            WatchEvent::Added(_) | WatchEvent::Deleted(_) => return Ok(true),
            WatchEvent::Modified(_) if position.has_selectors => return Ok(true),
            _ => {}
        }
    }
    Ok(false)
}
