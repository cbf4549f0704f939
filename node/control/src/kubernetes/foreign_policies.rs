//! Looks for policies that only the pod network enforces. It cannot apply them to the traffic of the ambient mesh.
//!
//! Only their names matter, and most of the kinds do not exist, so each kind is polled instead of being watched.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroupList, APIResource};
use kube::api::ListParams;
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client, ResourceExt as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::raw::Raw;
use super::reader::explain;
use crate::source::NamespacedPolicies;

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Timeout for the check of one kind. A new leader waits for the first check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A kind that fails this often in a row, while the API server responds, counts as unknown.
const MAX_FAILURES: u64 = 3;

/// Objects in one response.
const PAGE: u32 = 1000;

/// A kind of policy.
#[derive(Clone, Copy)]
struct PolicyKind {
    /// Its name in API paths.
    resource: &'static str,
    /// The first of these groups that serves it is read.
    groups: &'static [&'static str],
}

/// Calico's own API server shows the objects of the first group in the second. Without it, either can have the CRDs.
const CALICO: &[&str] = &["crd.projectcalico.org", "projectcalico.org"];

const KINDS: [PolicyKind; 12] = [
    PolicyKind { resource: "ciliumnetworkpolicies", groups: &["cilium.io"] },
    PolicyKind { resource: "ciliumclusterwidenetworkpolicies", groups: &["cilium.io"] },
    PolicyKind { resource: "networkpolicies", groups: CALICO },
    PolicyKind { resource: "globalnetworkpolicies", groups: CALICO },
    PolicyKind { resource: "networkpolicies", groups: &["crd.antrea.io"] },
    PolicyKind { resource: "clusternetworkpolicies", groups: &["crd.antrea.io"] },
    PolicyKind { resource: "applicationnetworkpolicies", groups: &["networking.k8s.aws"] },
    PolicyKind { resource: "clusternetworkpolicies", groups: &["networking.k8s.aws"] },
    PolicyKind { resource: "securitygrouppolicies", groups: &["vpcresources.k8s.aws"] },
    PolicyKind { resource: "adminnetworkpolicies", groups: &["policy.networking.k8s.io"] },
    PolicyKind { resource: "baselineadminnetworkpolicies", groups: &["policy.networking.k8s.io"] },
    PolicyKind { resource: "clusternetworkpolicies", groups: &["policy.networking.k8s.io"] },
];

/// A policy of the pod network, as `RESOURCE.GROUP/NAME` or `RESOURCE.GROUP/NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyName(String);

impl FromStr for PolicyName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = Vec::from_iter(text.split('/'));
        let kinds = KINDS.iter().flat_map(|kind| kind.groups.iter().map(|group| format!("{}.{group}", kind.resource)));
        let kinds = Vec::from_iter(kinds);
        if !(2..=3).contains(&parts.len()) || parts.contains(&"") {
            return Err("expected RESOURCE.GROUP/NAME or RESOURCE.GROUP/NAMESPACE/NAME, as in the finding".to_owned());
        }
        if !kinds.iter().any(|kind| kind == parts[0]) {
            return Err(format!("it must begin with one of {}", kinds.join(", ")));
        }
        Ok(PolicyName(text.to_owned()))
    }
}

/// The policies that the operator has not accepted. Each text is a clause for findings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ForeignPolicies {
    /// Those that concern all namespaces, or may do so.
    pub everywhere: Option<String>,
    pub namespaced: NamespacedPolicies,
    /// Counts the checks.
    pub check: u64,
}

/// Looks for them.
pub(super) struct PolicySearch {
    pub accepted: BTreeSet<PolicyName>,
    /// `None` until the first check has ended.
    pub found: watch::Sender<Option<ForeignPolicies>>,
}

/// What is known about one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Presence {
    /// The first policy of each namespace. Those of the whole cluster have the empty namespace.
    Listed(BTreeMap<String, PolicyName>),
    Unknown,
}

struct CheckError {
    message: String,
    is_forbidden: bool,
}

impl From<&kube::Error> for CheckError {
    fn from(error: &kube::Error) -> Self {
        let is_forbidden = matches!(error, kube::Error::Api(status) if status.code == 403);
        CheckError { message: explain(error), is_forbidden }
    }
}

impl PolicySearch {
    /// Keeps `found` up to date while it is polled. Never ends.
    pub(super) async fn follow(&self, client: &Client) {
        let mut known: [Option<Presence>; KINDS.len()] = Default::default();
        let mut failures = [0; KINDS.len()];
        for number in 0.. {
            let groups = in_time(client.list_api_groups()).await;
            let check = async |kind| match &groups {
                Ok(groups) => in_time(self.list(client, groups, kind)).await,
                Err(error) => Err(CheckError { message: error.message.clone(), is_forbidden: error.is_forbidden }),
            };
            let results = join_all(KINDS.map(check)).await;
            for (((kind, known), failures), result) in KINDS.into_iter().zip(&mut known).zip(&mut failures).zip(results)
            {
                *failures = if result.is_err() && groups.is_ok() { *failures + 1 } else { 0 };
                match result {
                    Ok(policies) => *known = Some(Presence::Listed(policies)),
                    // An outage of the API server changes nothing.
                    Err(error) if !error.is_forbidden && known.is_some() && *failures < MAX_FAILURES => {}
                    Err(CheckError { message, .. }) => {
                        if known.replace(Presence::Unknown) != Some(Presence::Unknown) {
                            warn!(
                                "no further namespace is enrolled, because {} can't be listed: {message}",
                                kind.name()
                            );
                        }
                    }
                }
            }
            self.found.send_replace(Some(ForeignPolicies { check: number, ..summary(&known) }));
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn list(
        &self,
        client: &Client,
        groups: &APIGroupList,
        kind: PolicyKind,
    ) -> kube::Result<BTreeMap<String, PolicyName>> {
        let mut first = BTreeMap::new();
        // Discovery comes first, because a list without permission is forbidden even if the kind does not exist.
        let Some(resource) = discover(client, groups, kind).await? else { return Ok(first) };
        let api: Api<Raw> = Api::all_with(client.clone(), &resource);
        let mut page = ListParams::default().limit(PAGE);
        loop {
            let list = api.list_metadata(&page).await?;
            for policy in &list.items {
                let namespace = policy.namespace().unwrap_or_default();
                let path = [namespace.as_str(), &policy.name_any()].join("/");
                let name =
                    PolicyName(format!("{}.{}/{}", resource.plural, resource.group, path.trim_start_matches('/')));
                if !self.accepted.contains(&name) {
                    first.entry(namespace).or_insert(name);
                }
            }
            page.continue_token = list.metadata.continue_.filter(|token| !token.is_empty());
            if page.continue_token.is_none() {
                return Ok(first);
            }
        }
    }
}

impl PolicyKind {
    fn name(self) -> String {
        format!("{}.{}", self.resource, self.groups.join(" or ."))
    }
}

async fn in_time<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, CheckError> {
    let late = |_| CheckError { message: format!("no response within {CHECK_TIMEOUT:?}"), is_forbidden: false };
    timeout(CHECK_TIMEOUT, request).await.map_err(late)?.map_err(|error| CheckError::from(&error))
}

/// Finds a version in which the kind is served.
async fn discover(client: &Client, served: &APIGroupList, kind: PolicyKind) -> kube::Result<Option<ApiResource>> {
    for group in kind.groups.iter().filter_map(|name| served.groups.iter().find(|group| group.name == *name)) {
        for version in &group.versions {
            let resources = client.list_api_group_resources(&version.group_version).await?.resources;
            if let Some(APIResource { kind: name, .. }) = resources.iter().find(|it| it.name == kind.resource) {
                let found = GroupVersionKind::gvk(&group.name, &version.version, name);
                return Ok(Some(ApiResource::from_gvk_with_plural(&found, kind.resource)));
            }
        }
    }
    Ok(None)
}

/// Names one policy for each scope, so that the text, which is in the findings of many pods, seldom changes.
fn summary(known: &[Option<Presence>]) -> ForeignPolicies {
    let (mut first, mut unknown) = (BTreeMap::new(), Vec::new());
    for (kind, known) in KINDS.iter().zip(known) {
        match known {
            Some(Presence::Listed(policies)) => policies.iter().for_each(|(namespace, PolicyName(name))| {
                first.entry(namespace.as_str()).or_insert(name);
            }),
            _ => unknown.push(kind.name()),
        }
    }
    let unlisted = || format!("the cluster may have {}, which the reconciler cannot list", unknown.join(" and "));
    let everywhere = first.remove("").map(|name| format!("the cluster has {name}"));
    let namespaced = first.into_iter().map(|(namespace, name)| (namespace.into(), format!("the namespace has {name}")));
    ForeignPolicies {
        everywhere: everywhere.or_else(|| (!unknown.is_empty()).then(unlisted)),
        namespaced: Arc::new(namespaced.collect()),
        check: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(namespace: &str, name: &str) -> Option<Presence> {
        Some(Presence::Listed([(namespace.to_owned(), name.parse().unwrap())].into()))
    }

    #[test]
    fn a_namespaced_policy_counts_for_its_namespace_and_an_unlisted_kind_for_all() {
        let mut known = vec![Some(Presence::Listed(BTreeMap::new())); KINDS.len()];
        assert_eq!(summary(&known), ForeignPolicies::default());
        known[0] = listed("shop", "ciliumnetworkpolicies.cilium.io/shop/deny");
        assert_eq!(summary(&known).everywhere, None);
        assert_eq!(summary(&known).namespaced["shop"], "the namespace has ciliumnetworkpolicies.cilium.io/shop/deny");
        known[4] = Some(Presence::Unknown);
        let unknown = "the cluster may have networkpolicies.crd.antrea.io, which the reconciler cannot list";
        assert_eq!(summary(&known).everywhere.unwrap(), unknown);
        known[3] = listed("", "globalnetworkpolicies.projectcalico.org/deny");
        assert_eq!(summary(&known).everywhere.unwrap(), "the cluster has globalnetworkpolicies.projectcalico.org/deny");
    }

    #[test]
    fn a_name_needs_a_known_kind_and_two_or_three_parts() {
        for text in [
            "deny",
            "CiliumNetworkPolicy/shop/deny",
            "networkpolicies.crd.antrea.io/",
            "networkpolicies.crd.antrea.io/a/b/c",
        ] {
            assert!(text.parse::<PolicyName>().is_err(), "{text}");
        }
    }
}
