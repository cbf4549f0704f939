//! Asks the API server whether the installed service accounts may do what meshgate does. A SubjectAccessReview is
//! only a question: the API server does not store it.

use std::collections::BTreeMap;

use meshgate_core::object::ObjectKind;
use serde_json::{Value, json};

use super::cluster::{self, Cluster, items, text};
use super::crds::{self, Definitions};
use super::report::{self, Check, Status};
use super::watch_scope;
use super::workloads::{self, HELPER, RECONCILER, Workloads};
use crate::human;
use crate::kubectl;

/// Verbs, an API group, a resource with its subresource, and an object's name, which is empty for all objects.
type Rule = (&'static [&'static str], &'static str, &'static str, &'static str);

/// The most reviews that one kubectl command creates, so that it ends within its timeout.
const REVIEWS_AT_ONCE: usize = 400;

const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["create", "delete", "patch"];

/// What a reconciler needs in all namespaces, besides reading each [`ObjectKind`] and writing statuses.
const EVERYWHERE: &[Rule] = &[
    (READ, "", "nodes", ""),
    (&["create"], "authentication.k8s.io", "tokenreviews", ""),
    (&["get"], "apiextensions.k8s.io", "customresourcedefinitions", "gateways.gateway.networking.k8s.io"),
];

/// What a reconciler needs in each namespace that it serves.
const SERVED_NAMESPACES: &[Rule] = &[(WRITE, "", "services", ""), (WRITE, "discovery.k8s.io", "endpointslices", "")];

/// What a reconciler needs in each namespace that it serves, unless [`AMBIENT`] asks for it in all.
const EVENTS: &[Rule] = &[(&["create"], "", "events", "")];

/// What a reconciler needs in each namespace that it serves, to scale workloads to zero and back.
const SCALE_TO_ZERO: &[Rule] = &[
    (&["list", "watch"], "apps", "deployments", ""),
    (&["list", "watch"], "apps", "statefulsets", ""),
    (&["patch"], "apps", "deployments/scale", ""),
    (&["patch"], "apps", "statefulsets/scale", ""),
];

/// What a reconciler needs in its own namespace.
const OWN_NAMESPACE: &[Rule] = &[
    (&["create"], "coordination.k8s.io", "leases", ""),
    (&["get", "update"], "coordination.k8s.io", "leases", "meshgate-leader"),
    (&["create"], "", "configmaps", ""),
    (&["update"], "", "configmaps", "meshgate-epoch"),
    (&["patch"], "", "configmaps", "meshgate-nodes"),
    (&["patch"], "", "configmaps", "meshgate-trust"),
    (&["create"], "", "secrets", ""),
    (&["update"], "", "secrets", "meshgate-ca-rotation"),
    (&["patch"], "", "services/status", "meshgate-reconciler"),
];

/// The ConfigMaps that take older removals of Nodes once `meshgate-nodes` is full: their prefix, and their number.
const FURTHER_NODE_RECORDS: &str = "meshgate-nodes-";
const MAX_FURTHER_NODE_RECORDS: usize = 16;

/// What only some admission plugins ask for.
const ADMISSION: &[Rule] = &[
    (&["create"], "discovery.k8s.io", "endpointslices/restricted", ""),
    (&["update"], "gateway.networking.k8s.io", "gateways/finalizers", ""),
];

/// What a reconciler needs for the ambient mesh.
const AMBIENT: &[Rule] = &[
    (&["list", "watch"], "cilium.io", "ciliumclusterwidenetworkpolicies", ""),
    (&["list", "watch"], "cilium.io", "ciliumnetworkpolicies", ""),
    (&["list", "watch"], "crd.projectcalico.org", "globalnetworkpolicies", ""),
    (&["list", "watch"], "crd.projectcalico.org", "networkpolicies", ""),
    (&["list", "watch"], "projectcalico.org", "globalnetworkpolicies", ""),
    (&["list", "watch"], "projectcalico.org", "networkpolicies", ""),
    (&["list", "watch"], "crd.antrea.io", "clusternetworkpolicies", ""),
    (&["list", "watch"], "crd.antrea.io", "networkpolicies", ""),
    (&["list", "watch"], "networking.k8s.aws", "applicationnetworkpolicies", ""),
    (&["list", "watch"], "networking.k8s.aws", "clusternetworkpolicies", ""),
    (&["list", "watch"], "vpcresources.k8s.aws", "securitygrouppolicies", ""),
    (&["list", "watch"], "policy.networking.k8s.io", "adminnetworkpolicies", ""),
    (&["list", "watch"], "policy.networking.k8s.io", "baselineadminnetworkpolicies", ""),
    (&["get"], "apiregistration.k8s.io", "apiservices", "v3.projectcalico.org"),
    (&["list", "watch"], "networking.k8s.io", "servicecidrs", ""),
    (&["create"], "", "events", ""),
];

/// Permissions that not every installation needs, so their absence is only a warning.
struct Optional {
    covers: fn(&Need) -> bool,
    problem: &'static str,
    remedy: &'static str,
}

const OPTIONAL: &[Optional] = &[
    Optional {
        covers: |need| ADMISSION.iter().any(|&(_, _, resource, _)| need.resource == resource),
        problem: "permissions that some admission plugins require are missing",
        remedy: "If Gateways get no Service or no endpoints, as on OpenShift, add these to the reconciler's ClusterRole.",
    },
    Optional {
        covers: |need| need.resource == ObjectKind::ClusterTrustBundle.plural(),
        problem: "the reconciler cannot read ClusterTrustBundles",
        remedy: "Add these permissions to the reconciler's ClusterRole before you refer to a ClusterTrustBundle.",
    },
    Optional {
        covers: |need| need.resource == ObjectKind::ServiceImport.plural(),
        problem: "the reconciler cannot read ServiceImports",
        remedy: "Add these permissions to the reconciler's role before you refer to a ServiceImport.",
    },
    Optional {
        covers: |need| need.group == ObjectKind::InferencePool.group(),
        problem: "the reconciler cannot serve InferencePools",
        remedy: "Add these permissions to the reconciler's role before you refer to an InferencePool.",
    },
    Optional {
        covers: |need| need.resource.split('/').next() == Some(ObjectKind::EgressPolicy.plural()),
        problem: "the reconciler cannot serve EgressPolicies",
        remedy: "Add these permissions to the reconciler's ClusterRole before you rely on an EgressPolicy.",
    },
    Optional {
        covers: |need| need.name.starts_with(FURTHER_NODE_RECORDS),
        problem: "the reconciler cannot record thousands of removed Nodes",
        remedy: "Add these permissions to the reconciler's Role if your cluster replaces thousands of Nodes in four days.",
    },
    Optional {
        covers: |need| need.resource == "events",
        problem: "the reconciler cannot create Events",
        remedy: "Add this permission to the reconciler's roles, so that `kubectl describe` shows what meshgate reports.",
    },
];

/// One verb on one resource, for one service account.
struct Need {
    account: String,
    verb: &'static str,
    group: &'static str,
    /// With its subresource, as in a Role.
    resource: String,
    name: String,
    /// Empty for all namespaces.
    namespace: String,
}

impl Need {
    fn review(&self, system_namespace: &str) -> Value {
        let (resource, subresource) = self.resource.split_once('/').unwrap_or((&self.resource, ""));
        json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {
            "user": format!("system:serviceaccount:{system_namespace}:{}", self.account),
            "groups": ["system:authenticated", "system:serviceaccounts", format!("system:serviceaccounts:{system_namespace}")],
            "resourceAttributes": {
                "verb": self.verb, "group": self.group, "resource": resource, "subresource": subresource,
                "name": self.name, "namespace": self.namespace,
            },
        }})
    }

    fn target(&self) -> String {
        let optional =
            |before: &str, text: &str| if text.is_empty() { String::new() } else { format!("{before}{text}") };
        let (name, group) = (optional(" named ", &self.name), optional(" of ", self.group));
        format!("{}{group}{name}{}", self.resource, optional(" in namespace ", &self.namespace))
    }
}

/// The verb with which the status of a kind is written, if it is.
fn status_verb(kind: ObjectKind) -> Option<&'static str> {
    use ObjectKind::{AuthorizationPolicy, BackendTlsPolicy, Gateway, GatewayClass, Ingress, ListenerSet, Mesh};
    use ObjectKind::{BackendTrafficPolicy, EgressPolicy, InferencePool, RoutePolicy, TelemetryPolicy, XBackend};
    match kind {
        Ingress => Some("patch"),
        GatewayClass | Gateway | ListenerSet | BackendTlsPolicy | Mesh | AuthorizationPolicy => Some("update"),
        RoutePolicy | XBackend | BackendTrafficPolicy | TelemetryPolicy | InferencePool | EgressPolicy => {
            Some("update")
        }
        _ => kind.is_route().then_some("update"),
    }
}

fn needs(all: &[Value], definitions: &Definitions, own_namespace: &str) -> Vec<Need> {
    let mut needs = Vec::new();
    let mut add =
        |workload: &Value, namespace: &str, verbs: &[&'static str], group: &'static str, resource: &str, name: &str| {
            let account =
                Some(text(workload, "/spec/template/spec/serviceAccountName")).filter(|name| !name.is_empty());
            needs.extend(verbs.iter().map(|&verb| Need {
                account: account.unwrap_or("default").to_owned(),
                verb,
                group,
                resource: resource.to_owned(),
                name: name.to_owned(),
                namespace: namespace.to_owned(),
            }));
        };
    let has_helper = workloads::of_part(all, HELPER).next().is_some();
    for reconciler in workloads::of_part(all, RECONCILER) {
        let is_ambient = has_helper || is_on(reconciler, "MESHGATE_ENROLLMENT");
        let served = watch_scope::namespaces(reconciler).unwrap_or_else(|| vec![""]);
        let namespaces = |is_everywhere: bool| if is_everywhere { &[""] } else { served.as_slice() };
        for &kind in ObjectKind::ALL.iter().filter(|&&kind| !crds::is_absent(definitions, kind)) {
            for namespace in namespaces(kind.is_read_in_all_namespaces(is_ambient)) {
                add(reconciler, namespace, READ, kind.group(), kind.plural(), "");
            }
            let status = format!("{}/status", kind.plural());
            for namespace in namespaces(!kind.is_namespaced()) {
                add(reconciler, namespace, status_verb(kind).as_slice(), kind.group(), &status, "");
            }
        }
        for number in 1..=MAX_FURTHER_NODE_RECORDS {
            add(reconciler, own_namespace, &["patch"], "", "configmaps", &format!("{FURTHER_NODE_RECORDS}{number}"));
        }
        let ambient: &[Rule] = if is_ambient { AMBIENT } else { &[] };
        let events: &[Rule] = if is_ambient { &[] } else { EVENTS };
        let scaling: &[Rule] = if is_on(reconciler, "MESHGATE_SCALE_TO_ZERO") { SCALE_TO_ZERO } else { &[] };
        let of_served = [SERVED_NAMESPACES, ADMISSION, events, scaling];
        let in_served = served.iter().flat_map(|&namespace| of_served.map(|rules| (namespace, rules)));
        for (namespace, rules) in in_served.chain([("", EVERYWHERE), (own_namespace, OWN_NAMESPACE), ("", ambient)]) {
            for &(verbs, group, resource, name) in rules {
                add(reconciler, namespace, verbs, group, resource, name);
            }
        }
    }
    for helper in workloads::of_part(all, HELPER) {
        add(helper, own_namespace, &["get"], "apps", "daemonsets", cluster::name(helper));
        add(helper, "", &["get"], "", "nodes", "");
    }
    needs
}

/// Whether an environment variable of a reconciler is `true`.
fn is_on(reconciler: &Value, variable: &str) -> bool {
    let containers = items(reconciler, "/spec/template/spec/containers").iter();
    containers.flat_map(|it| items(it, "/env")).any(|it| it["name"] == variable && it["value"] == "true")
}

/// Creates a SubjectAccessReview for each need, and returns the results.
async fn review(cluster: &Cluster, needs: &[Need]) -> Result<Vec<Value>, kubectl::Error> {
    let arguments = ["create", "--filename=-", "--validate=false", "--output=json"];
    let mut results = Vec::new();
    for chunk in needs.chunks(REVIEWS_AT_ONCE) {
        let reviews: Vec<Value> = chunk.iter().map(|need| need.review(&cluster.namespace)).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": reviews}).to_string();
        results.extend(kubectl::objects(&cluster.run(&arguments, Some(list.as_bytes())).await?)?);
    }
    Ok(results)
}

pub(super) async fn check(cluster: &Cluster, workloads: &Workloads, definitions: &Definitions) -> Check {
    let check = Check::new(report::PERMISSIONS);
    let needs = match workloads {
        Ok(all) => needs(all, definitions, &cluster.namespace),
        Err(error) => return check.unreadable(error),
    };
    if needs.is_empty() {
        return check.skipped("no reconciler is installed");
    }
    let answers = match review(cluster, &needs).await {
        Ok(answers) if answers.len() == needs.len() => answers,
        Ok(answers) => {
            return check.unreadable(format!("kubectl returned {} of {} reviews", answers.len(), needs.len()));
        }
        Err(kubectl::Error::Forbidden(_)) => return check.skipped("you may not create SubjectAccessReviews"),
        Err(error) => return check.unreadable(error),
    };
    // kubectl creates the reviews one after the other, so the answers are in the order of the questions.
    let denied = needs.iter().zip(&answers).filter(|(_, answer)| answer["status"]["allowed"] != true);
    let denied = Vec::from_iter(denied.map(|(need, _)| need));
    let required = Vec::from_iter(denied.iter().copied().filter(|need| !OPTIONAL.iter().any(|it| (it.covers)(need))));
    let check =
        check.passes(format!("the service accounts have all {} permissions that they need", needs.len())).problem(
            Status::Failed,
            format!("the service accounts lack {}", human::count(required.len(), "permission")),
            describe(&required),
            "Restore meshgate's roles and their bindings: apply the manifests again with `kubectl apply -k`, or run \
             `helm upgrade`.",
        );
    OPTIONAL.iter().fold(check, |check, optional| {
        let missing = Vec::from_iter(denied.iter().copied().filter(|need| (optional.covers)(need)));
        check.problem(Status::Warning, optional.problem, describe(&missing), optional.remedy)
    })
}

/// One line for each account and resource.
fn describe(denied: &[&Need]) -> Vec<String> {
    let mut verbs: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    for need in denied {
        verbs.entry((&need.account, need.target())).or_default().push(need.verb);
    }
    verbs.iter().map(|((account, target), verbs)| format!("{account} may not {} {target}", verbs.join(", "))).collect()
}
