//! Checks that the CRDs of the Gateway API and of meshgate are installed, established and in a usable version.

use std::collections::BTreeSet;

use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::cluster::{self, Cluster, items, text};
use super::report::{self, Check, Status};
use crate::kubectl::Error;

const OWN_GROUP: &str = "meshgate.dev";
/// The kinds that every release of the Gateway API has. The others are optional.
const BASIC: [ObjectKind; 4] =
    [ObjectKind::GatewayClass, ObjectKind::Gateway, ObjectKind::HttpRoute, ObjectKind::ReferenceGrant];
const BUNDLE_VERSION: &str = "/metadata/annotations/gateway.networking.k8s.io~1bundle-version";
const INSTALL: &str = "Install the CRDs that come with meshgate: `kubectl apply --server-side -k manifests/crds`.";

/// The CRDs of the kinds that meshgate reads.
pub(super) type Definitions = Result<Vec<Value>, Error>;

fn is_gateway_api(kind: ObjectKind) -> bool {
    kind.group().starts_with("gateway.networking.")
}

fn is_custom(kind: ObjectKind) -> bool {
    is_gateway_api(kind)
        || kind.group() == OWN_GROUP
        || matches!(kind, ObjectKind::ServiceImport | ObjectKind::InferencePool | ObjectKind::ClusterNetworkPolicy)
}

pub(super) async fn read(cluster: &Cluster) -> Definitions {
    let kinds = ObjectKind::ALL.iter().copied().filter(|&kind| is_custom(kind));
    let names: Vec<String> = kinds.map(cluster::resource).collect();
    let arguments: Vec<&str> = names.iter().map(String::as_str).chain(["--ignore-not-found"]).collect();
    cluster.get("customresourcedefinitions.apiextensions.k8s.io", &arguments).await
}

/// Whether the cluster is known not to have this kind.
pub(super) fn is_absent(definitions: &Definitions, kind: ObjectKind) -> bool {
    is_custom(kind) && definitions.as_ref().is_ok_and(|all| find(all, kind).is_none())
}

fn find(all: &[Value], kind: ObjectKind) -> Option<&Value> {
    let name = cluster::resource(kind);
    all.iter().find(|crd| cluster::name(crd) == name)
}

/// Why meshgate cannot use a kind.
fn defect(all: &[Value], kind: ObjectKind) -> Option<String> {
    let name = cluster::resource(kind);
    let Some(crd) = find(all, kind) else { return Some(format!("{name} is not installed")) };
    if !cluster::is_true(crd, "Established") {
        return Some(format!("{name} is not established: {}", cluster::explanation(crd, "Established")));
    }
    let served = items(crd, "/spec/versions").iter().filter(|version| version["served"] == true);
    let served: Vec<&str> = served.map(|version| text(version, "/name")).collect();
    if served.iter().any(|version| kind.versions().contains(version)) {
        return None;
    }
    let served = if served.is_empty() { "no version".to_owned() } else { served.join(", ") };
    Some(format!("{name} serves {served}, but meshgate reads {}", kind.versions().join(" or ")))
}

pub(super) fn check(definitions: &Definitions) -> [Check; 2] {
    let (gateway, own) = (Check::new(report::GATEWAY_CRDS), Check::new(report::OWN_CRDS));
    let all = match definitions {
        Ok(all) => all,
        Err(error) => return [gateway.unreadable(error), own.unreadable(error)],
    };
    [gateway_api(gateway, all), own_kinds(own, all)]
}

fn own_kinds(check: Check, all: &[Value]) -> Check {
    const APPLY: &str =
        "Apply the manifests again with `kubectl apply -k manifests`, or run `helm upgrade` with crds.install=true.";
    // A cluster that was upgraded from 0.3.0 may lack this CRD, and works without it.
    let is_left_out = |kind: ObjectKind| kind == ObjectKind::EgressPolicy && find(all, kind).is_none();
    let kinds = ObjectKind::ALL.iter().copied().filter(|kind| kind.group() == OWN_GROUP);
    let (left_out, needed): (Vec<_>, Vec<_>) = kinds.partition(|&kind| is_left_out(kind));
    let defects = needed.into_iter().filter_map(|kind| defect(all, kind)).collect();
    let exception = if left_out.is_empty() { "" } else { ", except the optional one for EgressPolicies" };
    let check = check.passes(format!("meshgate's CRDs are established{exception}"));
    check.problem(Status::Failed, "meshgate's CRDs are missing or unusable", defects, APPLY)
}

fn gateway_api(check: Check, all: &[Value]) -> Check {
    let kinds = ObjectKind::ALL.iter().copied().filter(|&kind| is_gateway_api(kind) && kind.is_supported());
    let (installed, absent): (Vec<_>, Vec<_>) = kinds.partition(|&kind| find(all, kind).is_some());
    if installed.is_empty() {
        let details = vec!["meshgate serves only Ingresses".to_owned()];
        return check.problem(Status::Warning, "the Gateway API CRDs are not installed", details, INSTALL);
    }
    let bundles = installed.iter().filter_map(|&kind| find(all, kind)).map(|crd| text(crd, BUNDLE_VERSION));
    let bundles: BTreeSet<&str> = bundles.map(|bundle| if bundle.is_empty() { "unknown" } else { bundle }).collect();
    let releases = Vec::from_iter(bundles.iter().copied()).join(", ");
    let optional = installed.iter().filter(|kind| !BASIC.contains(kind));
    let absent: Vec<&str> = absent.iter().filter(|kind| !BASIC.contains(kind)).map(|kind| kind.name()).collect();
    let check = check.passes(format!("the Gateway API CRDs are established ({releases})"));
    let broken = BASIC.iter().filter_map(|&kind| defect(all, kind)).collect();
    let unusable = optional.filter_map(|&kind| defect(all, kind)).collect();
    let mixed = Vec::from_iter((bundles.len() > 1).then(|| format!("releases: {releases}")));
    check
        .problem(Status::Failed, "basic Gateway API CRDs are missing or unusable", broken, INSTALL)
        .problem(
            Status::Warning,
            "optional Gateway API CRDs are unusable",
            unusable,
            "Upgrade them to use these kinds.",
        )
        .problem(
            Status::Warning,
            "the Gateway API CRDs are of several releases",
            mixed,
            "Install all from one release.",
        )
        .notes((!absent.is_empty()).then(|| format!("optional kinds that are not installed: {}", absent.join(", "))))
}
