//! Asks the API server whether a DaemonSet has been deleted, so that its pods can tell an uninstall from a restart.

use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::apps::v1::DaemonSet;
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
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let asking = ask(client::in_pod()?, namespace, name);
        tokio::time::timeout(TIMEOUT, asking).await.context("the API server did not respond")?
    })
}

async fn ask(client: Client, namespace: &str, name: &str) -> anyhow::Result<Option<bool>> {
    match Api::<DaemonSet>::namespaced(client, namespace).get_metadata(name).await {
        Ok(found) => Ok(Some(found.metadata.deletion_timestamp.is_some())),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Some(true)),
        Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403) => Ok(None),
        Err(error) => Err(error.into()),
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
        ask(Client::new(server, "default"), "mesh", "helper").await.map_err(drop)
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
