//! Asks the API server whether a DaemonSet has left a node, so that its pods can tell an uninstall from a restart.

use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};
use kube::core::ObjectMeta;
use kube::{Api, Client};

use super::client;

/// Leaves most of a pod's grace period for the uninstall.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the DaemonSet is gone or being deleted. It blocks, and uses the pod's service account.
///
/// `None` means that the API server refuses the account. An uninstall deletes the account and its role, often before
/// the pods have stopped, but a pod that is deleted by force loses its token too.
///
/// # Errors
/// The API server gave no clear answer in time.
pub fn is_deleted(namespace: &str, name: &str) -> anyhow::Result<Option<bool>> {
    has_left(namespace, name, None)
}

/// Like [`is_deleted`], but also true if the DaemonSet's selector or affinity no longer matches `node`.
///
/// # Errors
/// The API server gave no clear answer in time.
pub fn has_left(namespace: &str, name: &str, node: Option<&str>) -> anyhow::Result<Option<bool>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let asking = ask(client::in_pod()?, namespace, name, node);
        tokio::time::timeout(TIMEOUT, asking).await.context("the API server did not respond")?
    })
}

async fn ask(client: Client, namespace: &str, name: &str, node: Option<&str>) -> anyhow::Result<Option<bool>> {
    match Api::<DaemonSet>::namespaced(client.clone(), namespace).get(name).await {
        Ok(found) if found.metadata.deletion_timestamp.is_some() => Ok(Some(true)),
        Ok(found) => {
            let Some((pod, node)) = found.spec.and_then(|spec| spec.template.spec).zip(node) else {
                return Ok(Some(false));
            };
            let node = Api::<Node>::all(client).get_metadata(node).await.context("cannot read this Node")?;
            Ok(Some(!selects(&pod, &node.metadata)))
        }
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Some(true)),
        Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn selects(pod: &PodSpec, node: &ObjectMeta) -> bool {
    let label = |key: &String| node.labels.as_ref()?.get(key);
    let matches = |term: &NodeSelectorTerm| {
        let of_labels = term.match_expressions.iter().flatten().map(|it| meets(it, label(&it.key)));
        // The name is the only field that can be selected.
        let of_fields = term.match_fields.iter().flatten().map(|it| meets(it, node.name.as_ref()));
        of_labels.chain(of_fields).reduce(|all, one| all && one) == Some(true)
    };
    let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    pod.node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value))
        && required.is_none_or(|selector| selector.node_selector_terms.iter().any(matches))
}

/// An unknown operator matches, so that no protection is removed on a guess.
fn meets(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first()));
    match requirement.operator.as_str() {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers.is_some_and(|(value, bound)| value < bound),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;

    async fn verdict(code: u16, body: Value) -> Result<Option<bool>, ()> {
        let server = tower::service_fn(move |request: http::Request<Body>| {
            assert_eq!(request.uri().path(), "/apis/apps/v1/namespaces/mesh/daemonsets/helper");
            let response = http::Response::builder().status(code).body(Body::from(body.to_string().into_bytes()));
            std::future::ready(Ok::<_, Infallible>(response.unwrap()))
        });
        ask(Client::new(server, "default"), "mesh", "helper", None).await.map_err(drop)
    }

    #[test]
    fn a_node_is_selected_by_the_selector_and_any_term_of_the_affinity() {
        let node = serde_json::from_value(json!({"name": "n1", "labels": {"pool": "edge", "cores": "8"}})).unwrap();
        let any_of = |terms: Value| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}});
        let term = |key: &str, operator: &str, value: &str| json!({"matchExpressions": [{"key": key, "operator": operator, "values": [value]}]});
        for (mut pod, expected) in [
            (json!({}), true),
            (json!({"nodeSelector": {"pool": "edge"}}), true),
            (json!({"nodeSelector": {"pool": "edge", "gpu": ""}}), false),
            (any_of(json!([term("pool", "In", "batch"), term("cores", "Gt", "4")])), true),
            (any_of(json!([term("gpu", "NotIn", "yes")])), true),
            (
                any_of(json!([term("pool", "NotIn", "edge"), term("cores", "Lt", "8"), term("gpu", "Exists", ""), {}])),
                false,
            ),
            (
                any_of(json!([{"matchFields": [{"key": "metadata.name", "operator": "NotIn", "values": ["n1"]}]}])),
                false,
            ),
        ] {
            pod["containers"] = json!([]);
            assert_eq!(selects(&serde_json::from_value(pod.clone()).unwrap(), &node), expected, "{pod}");
        }
    }

    #[tokio::test]
    async fn only_a_clear_answer_means_deleted() {
        assert_eq!(verdict(200, json!({"metadata": {}})).await, Ok(Some(false)));
        assert_eq!(
            verdict(200, json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})).await,
            Ok(Some(true))
        );
        for (code, expected) in
            [(401, Ok(None)), (403, Ok(None)), (404, Ok(Some(true))), (429, Err(())), (500, Err(()))]
        {
            assert_eq!(verdict(code, json!({"status": "Failure", "code": code})).await, expected, "{code}");
        }
    }
}
