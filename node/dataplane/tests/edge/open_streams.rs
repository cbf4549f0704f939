//! Hundreds of open streams to one HTTP/2 pod.

use meshgate_core::snapshot::AppProtocol;

use crate::grpc::{answer, call};
use crate::h2c::{Pod, connect};
use crate::paths::Way;

/// The default of `maxRequestsPerEndpoint`.
const LIMIT: usize = 1024;
/// The calls that a client starts at once. They exceed what the pod allows on one connection.
const BURST: usize = 32;

#[tokio::test]
async fn a_pod_is_served_up_to_the_endpoint_limit_and_then_calls_are_refused() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let before = pod.asked();
        let mut open = Vec::new();
        while open.len() < LIMIT {
            let sender = connect(way.address).await;
            let burst = Vec::from_iter((0..BURST).map(|_| sender.clone().send_request(call("/deaf"), false).unwrap()));
            for (response, stream) in burst {
                open.push((answer(response).await, stream));
            }
        }
        assert_eq!(pod.asked() - before, LIMIT, "{}", way.name);
        let (response, _) = connect(way.address).await.send_request(call("/deaf"), true).unwrap();
        assert_eq!(answer(response).await.headers()["grpc-status"], "14", "{}", way.name);
        drop(open);
        way.end().await;
    }
}
