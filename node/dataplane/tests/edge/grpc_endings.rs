//! How a gRPC call ends if it fails at its pod, at its deadline or at a limit.

use bytes::Bytes;
use h2::{Reason, RecvStream};
use meshgate_core::snapshot::{AppProtocol, Filter};
use tokio::net::{TcpListener, TcpStream};

use crate::client::until;
use crate::grpc::{answer, call, grpc_route};
use crate::h2c::{Pod, connect, exactly, next, send};
use crate::paths::Way;
use crate::resources::{filtered, prefix};
use crate::serving::{Serving, serving};

pub async fn final_status(mut body: RecvStream) -> String {
    while let Some(piece) = next(&mut body).await {
        piece.unwrap();
    }
    body.trailers().await.unwrap().unwrap()["grpc-status"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_stream_that_loses_its_pod_ends_with_unavailable() {
    let pod = Pod::start().await;
    let relay = TcpListener::bind((pod.address.ip(), 0)).await.unwrap();
    for way in Way::all(relay.local_addr().unwrap(), AppProtocol::H2c).await {
        let mut sender = connect(way.address).await;
        let (response, _stream) = sender.send_request(call("/echo"), false).unwrap();
        let relaying = async {
            let mut near = relay.accept().await.unwrap().0;
            let mut far = TcpStream::connect(pod.address).await.unwrap();
            tokio::io::copy_bidirectional(&mut near, &mut far).await
        };
        let response = tokio::select! {
            response = answer(response) => response,
            ended = relaying => panic!("the connection ended early: {ended:?}"),
        };
        assert_eq!(final_status(response.into_body()).await, "14", "{}", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn a_stream_that_outlasts_its_deadline_ends_with_deadline_exceeded() {
    let pod = Pod::start().await;
    let mut way = Way::direct(pod.address, AppProtocol::H2c).await;
    grpc_route(&mut way.mesh.resources, vec![prefix("/", "a")]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    let mut request = call("/deaf");
    request.headers_mut().insert("grpc-timeout", "4S".parse().unwrap());
    let response = answer(sender.send_request(request, true).unwrap().0).await;
    assert_eq!(final_status(response.into_body()).await, "4");
    way.end().await;
}

#[tokio::test]
async fn a_grpc_web_status_does_not_complete_a_partial_message() {
    let pod = Pod::start().await;
    let mut way = Way::direct(pod.address, AppProtocol::H2c).await;
    grpc_route(&mut way.mesh.resources, vec![prefix("/", "a")]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    let mut request = call("/echo");
    request.headers_mut().insert("content-type", "application/grpc-web".parse().unwrap());
    request.headers_mut().insert("grpc-timeout", "4S".parse().unwrap());
    let (response, mut stream) = sender.send_request(request, false).unwrap();
    send(&mut stream, Bytes::from_static(&[0, 0, 0, 0, 9, 1]), false).await;
    let mut body = answer(response).await.into_body();
    exactly(&mut body, 6).await;
    assert!(next(&mut body).await.unwrap().is_err());
    way.end().await;
}

#[tokio::test]
async fn a_pods_reset_keeps_its_code() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let mut sender = connect(way.address).await;
        let (response, mut stream) = sender.send_request(call("/reset"), false).unwrap();
        let mut body = answer(response).await.into_body();
        exactly(&mut body, 4).await;
        send(&mut stream, Bytes::from_static(b"x"), false).await;
        assert_eq!(next(&mut body).await.unwrap().unwrap_err().reason(), Some(Reason::CANCEL), "{}", way.name);
        way.end().await;
    }
}

/// The names of trailers that only gRPC allows.
const METADATA: [&str; 4] = ["authorization", "cookie", "set-cookie", "www-authenticate"];

/// A pod that resets its stream with the code in the query, or else sends trailers. Unless the path is `/early`, it first
/// sends four bytes, whose length it declares for `/sized*`, and waits for the request's body.
async fn ending_pod() -> Serving {
    serving(|socket| async move {
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            tokio::spawn(async move {
                let reason = request.uri().query().map(|code| Reason::from(code.parse::<u32>().unwrap()));
                let head = match request.uri().path() {
                    "/early" => return respond.send_reset(reason.unwrap()),
                    "/sized" => http::Response::builder().header("content-length", 4),
                    "/sized-grpc" => {
                        http::Response::builder().header("content-length", 4).header("content-type", "application/grpc")
                    }
                    "/text" => http::Response::builder().header("content-type", "text/plain"),
                    _ => http::Response::builder().header("content-type", "application/grpc"),
                };
                let mut stream = respond.send_response(head.body(()).unwrap(), false).unwrap();
                stream.send_data(Bytes::from_static(b"body"), false).unwrap();
                request.into_body().data().await;
                let names = METADATA.into_iter().chain(["grpc-status", "x-meshgate-via"]);
                match reason {
                    Some(reason) => stream.send_reset(reason),
                    None => {
                        stream.send_trailers(names.map(|name| (name.parse().unwrap(), 0.into())).collect()).unwrap()
                    }
                }
            });
        }
    })
    .await
}

/// Calls [`ending_pod`], and returns the rest of the response after its four bytes.
async fn after_the_bytes(way: &Way, target: &str) -> RecvStream {
    let (response, mut stream) = connect(way.address).await.send_request(call(target), false).unwrap();
    let mut body = answer(response).await.into_body();
    exactly(&mut body, 4).await;
    stream.send_data(Bytes::from_static(b"x"), true).unwrap();
    body
}

#[tokio::test]
async fn a_reset_that_is_not_passed_on_gives_the_status_of_a_direct_call() {
    let pod = ending_pod().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let reset_with = async |reason: Reason| after_the_bytes(&way, &format!("/?{}", u32::from(reason))).await;
        let error = next(&mut reset_with(Reason::NO_ERROR).await).await.unwrap().unwrap_err();
        assert_eq!(error.reason(), Some(Reason::INTERNAL_ERROR), "{}", way.name);
        assert_eq!(final_status(reset_with(Reason::REFUSED_STREAM).await).await, "14", "{}", way.name);
        for (reason, status) in
            [(Reason::INTERNAL_ERROR, "13"), (Reason::CANCEL, "1"), (Reason::ENHANCE_YOUR_CALM, "8")]
        {
            let request = call(&format!("/early?{}", u32::from(reason)));
            let response = answer(connect(way.address).await.send_request(request, true).unwrap().0).await;
            assert_eq!(response.headers()["grpc-status"], status, "{}: {reason:?}", way.name);
        }
        way.end().await;
    }
}

#[tokio::test]
async fn a_reset_after_the_declared_length_is_recorded_as_a_failure() {
    let pod = ending_pod().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        assert!(next(&mut after_the_bytes(&way, "/sized?2").await).await.unwrap().is_err());
        assert!(way.mesh.metrics().contains("\"upstream_broken\""), "{}", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn trailing_metadata_keeps_credentials_but_no_header_of_the_mesh() {
    let pod = ending_pod().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let mut rest = after_the_bytes(&way, "/").await;
        assert!(next(&mut rest).await.is_none());
        let trailers = rest.trailers().await.unwrap().unwrap();
        assert!(METADATA.iter().all(|name| trailers.contains_key(*name)), "{trailers:?}");
        assert!(!trailers.contains_key("x-meshgate-via"));
        drop(rest);
        way.end().await;
    }
}

#[tokio::test]
async fn a_grpc_web_call_is_not_complete_at_the_length_that_its_pod_declares() {
    let pod = ending_pod().await;
    let way = Way::direct(pod.address, AppProtocol::H2c).await;
    let begin = async || {
        let mut request = call("/sized-grpc?2");
        request.headers_mut().insert("content-type", "application/grpc-web".parse().unwrap());
        let (response, stream) = connect(way.address).await.send_request(request, false).unwrap();
        let mut body = answer(response).await.into_body();
        exactly(&mut body, 4).await;
        (stream, body)
    };
    let (mut stream, mut body) = begin().await;
    stream.send_data(Bytes::from_static(b"x"), true).unwrap();
    assert!(next(&mut body).await.unwrap().is_err());
    assert!(way.mesh.metrics().contains("\"upstream_broken\""));
    // This client leaves before the status, which gRPC-Web sends in the body.
    drop(begin().await);
    until("the call is counted as client_gone", || way.mesh.metrics().contains("\"client_gone\"")).await;
    drop((stream, body));
    way.end().await;
}

#[tokio::test]
async fn a_compressed_response_to_a_call_keeps_its_metadata() {
    let pod = ending_pod().await;
    let (mesh, address) = crate::traffic::compress_h2c(pod.address).await;
    let mut request = call("/text");
    request.headers_mut().insert("accept-encoding", "gzip".parse().unwrap());
    let (head, mut body) = answer(connect(address).await.send_request(request, true).unwrap().0).await.into_parts();
    assert_eq!(head.headers["content-encoding"], "gzip");
    while next(&mut body).await.is_some() {}
    let trailers = body.trailers().await.unwrap().unwrap();
    assert!(METADATA.iter().all(|name| trailers.contains_key(*name)), "{trailers:?}");
    drop(body);
    mesh.stop().await;
}

#[tokio::test]
async fn a_grpc_status_does_not_make_metadata_of_another_requests_trailers() {
    let pod = ending_pod().await;
    let way = Way::direct(pod.address, AppProtocol::H2c).await;
    let answer = crate::client::raw(way.address, b"GET / HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await;
    assert!(answer.contains("grpc-status: 0") && METADATA.iter().all(|name| !answer.contains(name)), "{answer}");
    way.end().await;
}

#[tokio::test]
#[ignore = "it takes over two minutes"]
async fn a_stream_may_wait_for_its_first_message() {
    let pod = Pod::start().await;
    let way = Way::direct(pod.address, AppProtocol::H2c).await;
    let mut sender = connect(way.address).await;
    let (response, mut stream) = sender.send_request(call("/hang"), false).unwrap();
    send(&mut stream, Bytes::from_static(&[0; 5]), true).await;
    assert!(tokio::time::timeout(std::time::Duration::from_secs(130), response).await.is_err());
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_pods_reset_at_the_deadline_ends_the_call_with_deadline_exceeded() {
    let pod = serving(|socket| async move {
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((_, mut respond))) = connection.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(std::time::Duration::from_millis(110)).await;
                respond.send_reset(Reason::CANCEL);
            });
        }
    })
    .await;
    let mut way = Way::direct(pod.address, AppProtocol::H2c).await;
    grpc_route(&mut way.mesh.resources, vec![prefix("/", "a")]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    // The gateway's timer is coarse, so most of these resets precede it.
    for _ in 0..10 {
        let mut request = call("/");
        request.headers_mut().insert("grpc-timeout", "110m".parse().unwrap());
        let response = answer(sender.send_request(request, true).unwrap().0).await;
        assert_eq!(response.headers()["grpc-status"], "4");
    }
    way.end().await;
}

#[tokio::test]
async fn a_deadline_during_the_clients_stream_ends_the_call_with_deadline_exceeded() {
    let pod = Pod::start().await;
    let mut way = Way::direct(pod.address, AppProtocol::H2c).await;
    grpc_route(&mut way.mesh.resources, vec![prefix("/", "a")]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    let mut request = call("/hang");
    request.headers_mut().insert("grpc-timeout", "1S".parse().unwrap());
    let (response, mut stream) = sender.send_request(request, false).unwrap();
    send(&mut stream, Bytes::from_static(&[0; 5]), false).await;
    assert_eq!(answer(response).await.headers()["grpc-status"], "4");
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_call_that_exceeds_the_body_limit_ends_with_resource_exhausted() {
    let pod = Pod::start().await;
    for mut way in Way::all(pod.address, AppProtocol::H2c).await {
        grpc_route(&mut way.mesh.resources, vec![filtered("/", "a", Filter::BodySize(10))]);
        way.mesh.apply().await;
        let mut sender = connect(way.address).await;
        let (response, mut stream) = sender.send_request(call("/echo"), false).unwrap();
        let mut body = answer(response).await.into_body();
        send(&mut stream, Bytes::from_static(&[0; 10]), false).await;
        exactly(&mut body, 10).await;
        send(&mut stream, Bytes::from_static(&[0; 5]), false).await;
        assert_eq!(final_status(body).await, "8", "{}", way.name);
        let metrics = way.mesh.metrics();
        assert!(metrics.contains("\"body_too_large\"") && !metrics.contains("\"upstream_broken\""), "{metrics}");
        drop(stream);
        way.end().await;
    }
}

#[tokio::test]
async fn a_call_that_exceeds_the_body_limit_before_its_response_is_resource_exhausted() {
    let pod = Pod::start().await;
    for mut way in Way::all(pod.address, AppProtocol::H2c).await {
        grpc_route(&mut way.mesh.resources, vec![filtered("/", "a", Filter::BodySize(10))]);
        way.mesh.apply().await;
        let mut sender = connect(way.address).await;
        let (response, mut stream) = sender.send_request(call("/hang"), false).unwrap();
        send(&mut stream, Bytes::from_static(&[0; 15]), false).await;
        assert_eq!(answer(response).await.headers()["grpc-status"], "8", "{}", way.name);
        drop(stream);
        way.end().await;
    }
}
