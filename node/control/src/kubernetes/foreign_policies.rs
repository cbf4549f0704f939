//! Looks for policies that only the pod network enforces. It cannot apply them to the traffic of the ambient mesh.
//!
//! Only their existence matters, so each kind is polled for one object instead of being watched.

use std::time::Duration;

use futures_util::future::join_all;
use kube::api::ListParams;
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Api, Client};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::raw::Raw;
use super::reader::explain;

/// Time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Timeout for the check of one kind. A new leader waits for the first check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A kind of policy: its group, version and name, and its resource name in API paths.
type PolicyKind = (&'static str, &'static str, &'static str, &'static str);

/// Calico stores its policies in these CRDs, whether or not its own API server is installed.
const KINDS: [PolicyKind; 7] = [
    ("cilium.io", "v2", "CiliumNetworkPolicy", "ciliumnetworkpolicies"),
    ("cilium.io", "v2", "CiliumClusterwideNetworkPolicy", "ciliumclusterwidenetworkpolicies"),
    ("crd.projectcalico.org", "v1", "NetworkPolicy", "networkpolicies"),
    ("crd.projectcalico.org", "v1", "GlobalNetworkPolicy", "globalnetworkpolicies"),
    ("policy.networking.k8s.io", "v1alpha1", "AdminNetworkPolicy", "adminnetworkpolicies"),
    ("policy.networking.k8s.io", "v1alpha1", "BaselineAdminNetworkPolicy", "baselineadminnetworkpolicies"),
    ("policy.networking.k8s.io", "v1alpha2", "ClusterNetworkPolicy", "clusternetworkpolicies"),
];

/// What is known about such policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum ForeignPolicies {
    /// The first check has not ended.
    #[default]
    Unchecked,
    /// There are none, or the operator has accepted them.
    Absent,
    /// There are some, or there may be. The text is a clause for findings.
    Present(String),
}

/// What is known about one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Absent,
    Present,
    Unknown,
}

/// Keeps `found` up to date while it is polled. Never ends.
pub(super) async fn follow(client: &Client, found: &watch::Sender<ForeignPolicies>) {
    let mut known: [Option<Presence>; KINDS.len()] = [None; KINDS.len()];
    loop {
        let results = join_all(KINDS.map(|kind| check(client, kind))).await;
        for (((group, _, _, plural), known), result) in KINDS.into_iter().zip(&mut known).zip(results) {
            match result {
                Ok(presence) => *known = Some(presence),
                // An outage of the API server changes nothing.
                Err((_, false)) if known.is_some() => {}
                Err((error, _)) => {
                    if known.replace(Presence::Unknown) != Some(Presence::Unknown) {
                        warn!("no further namespace is enrolled, because {plural}.{group} can't be listed: {error}");
                    }
                }
            }
        }
        found.send_replace(summary(&known));
        sleep(CHECK_INTERVAL).await;
    }
}

/// Checks one kind. An error comes with whether it is a lack of permission.
async fn check(client: &Client, kind: PolicyKind) -> Result<Presence, (String, bool)> {
    match timeout(CHECK_TIMEOUT, has_objects(client, kind)).await {
        Ok(Ok(true)) => Ok(Presence::Present),
        Ok(Ok(false)) => Ok(Presence::Absent),
        Ok(Err(kube::Error::Api(status))) if status.code == 404 => Ok(Presence::Absent),
        Ok(Err(error)) => Err((explain(&error), matches!(&error, kube::Error::Api(status) if status.code == 403))),
        Err(_) => Err((format!("no response within {CHECK_TIMEOUT:?}"), false)),
    }
}

async fn has_objects(client: &Client, (group, version, kind, plural): PolicyKind) -> kube::Result<bool> {
    // Discovery comes first, because a list without permission is forbidden even if the kind does not exist.
    let served = client.list_api_group_resources(&format!("{group}/{version}")).await?;
    if !served.resources.iter().any(|resource| resource.name == plural) {
        return Ok(false);
    }
    let resource = ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural);
    let api: Api<Raw> = Api::all_with(client.clone(), &resource);
    Ok(!api.list_metadata(&ListParams::default().limit(1)).await?.items.is_empty())
}

/// Names only kinds, so that the text, which is in the findings of many pods, seldom changes.
fn summary(known: &[Option<Presence>]) -> ForeignPolicies {
    let named = |wanted: Presence| {
        let kinds = KINDS.iter().zip(known).filter(|(_, known)| **known == Some(wanted));
        let names: Vec<String> = kinds.map(|((group, _, _, plural), _)| format!("{plural}.{group}")).collect();
        (!names.is_empty()).then(|| names.join(" and "))
    };
    match (named(Presence::Present), named(Presence::Unknown)) {
        (Some(kinds), _) => ForeignPolicies::Present(format!("the cluster has {kinds}")),
        (None, Some(kinds)) => {
            ForeignPolicies::Present(format!("the cluster may have {kinds}, which the reconciler cannot list"))
        }
        (None, None) => ForeignPolicies::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_cannot_be_listed_counts_as_present() {
        let present = |text: &str| ForeignPolicies::Present(text.to_owned());
        let mut known = [Some(Presence::Absent); KINDS.len()];
        assert_eq!(summary(&known), ForeignPolicies::Absent);
        known[2] = Some(Presence::Unknown);
        let unknown = "the cluster may have networkpolicies.crd.projectcalico.org, which the reconciler cannot list";
        assert_eq!(summary(&known), present(unknown));
        known[0] = Some(Presence::Present);
        assert_eq!(summary(&known), present("the cluster has ciliumnetworkpolicies.cilium.io"));
    }
}
