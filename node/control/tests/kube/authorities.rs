//! The mesh's CAs as stored in Secrets.

use meshgate_config::Kubernetes;
use meshgate_control::kubernetes::bootstrap::{Bootstrap, CA_SECRET, ROTATE};
use serde_json::json;

use super::server::{Server, UP};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn an_operators_word_brings_another_ca_which_every_reconciler_reads() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("ca").await;
    let config = Kubernetes { namespace: objects.namespace.clone(), ..server.config(server.port) };
    let api = Bootstrap::connect(&config).await.unwrap();
    let ca = api.mesh_ca().await.unwrap();
    let before = ca.trust().roots();
    let (first, word, at) = api.authorities(ca.mesh_id()).await.unwrap();
    assert!(word.is_none() && first.step(None, &[]).unwrap().is_none(), "nobody asked");

    objects.merge("secrets", CA_SECRET, json!({"metadata": {"annotations": {ROTATE: "once"}}})).await;
    let (first, word, _) = api.authorities(ca.mesh_id()).await.unwrap();
    let (both, _) = first.step(word.as_deref(), &[]).unwrap().unwrap();
    api.keep(&both, at.clone()).await.unwrap();
    assert!(api.keep(&both, at).await.is_err(), "somebody else was faster");
    let started = api.mesh_ca().await.unwrap().trust().roots();
    assert_eq!((started.len(), &started[0]), (2, &before[0]), "the old one signs");

    let (both, word, at) = api.authorities(ca.mesh_id()).await.unwrap();
    let (new, _) = both.step(word.as_deref(), &[]).unwrap().unwrap();
    api.keep(&new, at).await.unwrap();
    assert!(ca.follow(&new).unwrap());
    assert_eq!(ca.trust().roots(), [started[1].clone(), started[0].clone()], "the new one signs");

    // Another mesh begins: what is kept of the one before is none of its.
    objects.delete("secrets", CA_SECRET).await;
    let next = api.mesh_ca().await.unwrap();
    assert!(next.mesh_id() != ca.mesh_id() && next.trust().roots().len() == 1);
    let (first, _, at) = api.authorities(next.mesh_id()).await.unwrap();
    api.keep(&first.step(Some("again"), &[]).unwrap().unwrap().0, at).await.unwrap();
    assert_eq!(api.mesh_ca().await.unwrap().trust().roots().len(), 2);
}
