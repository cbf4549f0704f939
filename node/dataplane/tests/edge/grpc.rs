//! gRPC over HTTP/2, directly and through the tunnel.

use bytes::Bytes;
use h2::Reason;
use http::{HeaderMap, Request, Response, Version};
use meshgate_core::snapshot::{
    AppProtocol, HostPattern, Key, Kind, PathMatch, Resource, Route, RpcMatch, Rule, StringMatch, ValueMatch,
};

use crate::client::{TIMEOUT, until};
use crate::h2c::{Pod, STREAMS, connect, exactly, next, send};
use crate::paths::Way;
use crate::resources::{Resources, prefix, route_key, rule};

pub fn call(path: &str) -> Request<()> {
    Request::builder()
        .method("POST")
        .version(Version::HTTP_2)
        .uri(format!("http://s{path}"))
        .header("content-type", "application/grpc+proto")
        .header("te", "trailers")
        .header("x-user_id", "7")
        .header("x-large", "m".repeat(8 * 1024))
        .body(())
        .unwrap()
}

pub async fn answer(response: h2::client::ResponseFuture) -> Response<h2::RecvStream> {
    tokio::time::timeout(TIMEOUT, response).await.expect("no answer in time").unwrap()
}

#[tokio::test]
async fn streams_go_both_ways_and_end_with_trailers() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let mut sender = connect(way.address).await;
        let (response, mut stream) = sender.send_request(call("/echo"), false).unwrap();
        let response = answer(response).await;
        assert_eq!(response.headers().get("x-te").unwrap(), "trailers", "{}", way.name);
        let mut body = response.into_body();
        // Each message waits for the one before: nothing may be held back.
        for round in 0..50_u8 {
            send(&mut stream, Bytes::from(vec![round; 9]), false).await;
            assert_eq!(exactly(&mut body, 9).await, [round; 9], "{}", way.name);
        }
        // More than all windows together, both ways at once.
        let large = Bytes::from(vec![1; 4_000_000]);
        let (heard, ()) = tokio::join!(exactly(&mut body, large.len()), send(&mut stream, large.clone(), true));
        assert!(heard == large, "{}", way.name);
        assert!(next(&mut body).await.is_none_or(|piece| piece.unwrap().is_empty()));
        let trailers = body.trailers().await.unwrap().unwrap();
        assert_eq!(trailers.get("grpc-status").unwrap(), "0");
        assert_eq!(trailers.get("x-large").unwrap().len(), 4 * 1024);
        way.end().await;
    }
}

#[tokio::test]
async fn heads_without_bodies_and_large_metadata_pass() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let mut sender = connect(way.address).await;
        let response = answer(sender.send_request(call("/only"), true).unwrap().0).await;
        assert_eq!(response.headers().get("grpc-status").unwrap(), "5", "{}", way.name);
        assert!(response.body().is_end_stream(), "{}: trailers only", way.name);
        for _ in 0..20 {
            // The pod does not wait for the request's end, and wants no more of it.
            let (response, stream) = sender.send_request(call("/only"), false).unwrap();
            let response = answer(response).await;
            assert_eq!(response.headers().get("grpc-status").unwrap(), "5", "{}", way.name);
            let rest = response.into_body().data().await;
            let cut = rest.and_then(Result::err).and_then(|error| error.reason());
            assert!(cut.is_none_or(|reason| reason == Reason::NO_ERROR), "{}: {cut:?}", way.name);
            drop(stream);
        }
        let response = answer(sender.send_request(call("/meta"), true).unwrap().0).await;
        assert_eq!(response.headers().get("x-large_one").unwrap().len(), 8 * 1024, "{}", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn calls_for_which_a_connection_has_no_room_get_another_one() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let mut sender = connect(way.address).await;
        let mut calls = Vec::new();
        for _ in 0..3 * STREAMS {
            let (response, stream) = sender.send_request(call("/echo"), false).unwrap();
            calls.push((answer(response).await, stream));
        }
        drop(calls);
        way.end().await;
    }
}

#[tokio::test]
async fn who_breaks_off_is_heard_on_the_other_side() {
    let pod = Pod::start().await;
    for (round, way) in Way::all(pod.address, AppProtocol::H2c).await.into_iter().enumerate() {
        let mut sender = connect(way.address).await;
        // The pod does, after its first bytes.
        for path in ["/reset", "/reset?no_error"] {
            let (response, mut stream) = sender.send_request(call(path), false).unwrap();
            let mut body = answer(response).await.into_body();
            assert_eq!(exactly(&mut body, 4).await, b"some", "{}: what came before it", way.name);
            send(&mut stream, Bytes::from_static(b"x"), false).await;
            match next(&mut body).await {
                Some(Err(error)) => assert!(error.is_reset(), "{} {path}: {error}", way.name),
                other => panic!("{} {path} looks whole: {other:?}", way.name),
            }
        }
        // The client does.
        let (response, mut stream) = sender.send_request(call("/hang"), false).unwrap();
        until("the pod is asked", || pod.asked() == 3 * (round + 1)).await;
        send(&mut stream, Bytes::from_static(b"x"), false).await;
        stream.send_reset(Reason::CANCEL);
        drop(response);
        until("the pod hears of it", || pod.resets.lock().unwrap().len() > round).await;
        way.end().await;
    }
    let resets = pod.resets.lock().unwrap();
    assert!(resets.iter().all(|reason| *reason == Reason::CANCEL), "{resets:?}");
}

#[tokio::test]
async fn errors_of_our_own_are_a_grpc_status() {
    let pod = Pod::start().await;
    let mut way = Way::direct(pod.address, AppProtocol::H2c).await;
    way.mesh.resources.endpoints("a", &[]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    for (path, code, reason) in [("/x", "14", "no_endpoints"), ("/%00", "13", "path_control")] {
        let response = answer(sender.send_request(call(path), true).unwrap().0).await;
        assert_eq!(response.status(), 200);
        let field = |name: &str| response.headers().get(name).unwrap().to_str().unwrap().to_owned();
        assert_eq!((field("grpc-status").as_str(), field("content-type").as_str()), (code, "application/grpc"));
        assert!(field("grpc-message").starts_with(reason), "{}", field("grpc-message"));
        assert!(response.body().is_end_stream(), "trailers only");
    }
    let plain = Request::builder().uri("http://s/x").body(()).unwrap();
    assert_eq!(answer(sender.send_request(plain, true).unwrap().0).await.status(), 503);
    way.end().await;
}

fn rpc(service: &str, method: Option<&str>, services: &[(&str, u32)]) -> Rule {
    let exact = |name: &str| StringMatch::Exact(name.to_owned());
    let (service, method) = (Some(exact(service)), method.map(exact));
    rule(PathMatch::Rpc(Box::new(RpcMatch { service, method })), services)
}

/// In place of the route that a way has: a GRPCRoute.
pub fn grpc_route(resources: &mut Resources, rules: Vec<Rule>) {
    let Some(Resource::Route(route)) = resources.all.remove(&route_key("shop")).map(|route| (*route).clone()) else {
        panic!("no route");
    };
    assert!(route.attachments.iter().all(|one| one.hosts.iter().all(|host| host.served == HostPattern::Any)));
    let key = Key::new(Kind::GrpcRoute, "default", "r");
    resources.put(key, Resource::Route(Route { rules, ..route }));
}

fn status(response: &Response<h2::RecvStream>) -> String {
    response.headers().get("grpc-status").map(|code| code.to_str().unwrap().to_owned()).unwrap_or_default()
}

#[tokio::test]
async fn a_grpc_route_speaks_http2_to_pods_whatever_the_port_says() {
    let pod = Pod::start().await;
    // The port says HTTP/1.1, to the host too.
    for mut way in Way::all(pod.address, AppProtocol::Http1).await {
        let mut header = rpc("a.B", None, &[("a", 1)]);
        header.matches[0].headers = vec![ValueMatch { name: "v".into(), value: StringMatch::Exact("2".into()) }];
        let gone = rpc("a.B", Some("Gone"), &[("none", 1)]);
        grpc_route(&mut way.mesh.resources, vec![gone, header, rpc("a.B", Some("C"), &[("a", 1)])]);
        way.mesh.apply().await;
        let mut sender = connect(way.address).await;
        let mut ask = async |path: &str, more: (&'static str, &str)| {
            let mut request = call(path);
            request.headers_mut().insert(more.0, more.1.parse().unwrap());
            answer(sender.send_request(request, true).unwrap().0).await
        };
        // The pod's own trailers say 0, those of the proxy stand in the head.
        assert_eq!(status(&ask("/a.B/C", ("v", "1")).await), "", "{}", way.name);
        assert_eq!(status(&ask("/a.B/Other", ("v", "2")).await), "", "{}", way.name);
        assert_eq!(status(&ask("/a.B/Other", ("v", "1")).await), "12", "{}: nothing matches", way.name);
        assert_eq!(status(&ask("/a.B/Gone", ("v", "2")).await), "14", "{}: its backend does not exist", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn a_clients_deadline_is_kept() {
    let pod = Pod::start().await;
    for mut way in Way::all(pod.address, AppProtocol::H2c).await {
        grpc_route(&mut way.mesh.resources, vec![rule(PathMatch::Prefix("/".into()), &[("a", 1)])]);
        way.mesh.apply().await;
        let mut sender = connect(way.address).await;
        let mut request = call("/hang");
        request.headers_mut().insert("grpc-timeout", "100m".parse().unwrap());
        let response = answer(sender.send_request(request, true).unwrap().0).await;
        assert_eq!(status(&response), "4", "{}", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn weights_hold_for_calls_of_one_connection() {
    let (one, other) = (Pod::start().await, Pod::start().await);
    let mut way = Way::direct(one.address, AppProtocol::H2c).await;
    way.mesh.resources.service("b", AppProtocol::Http1, &[(other.address, None)]);
    grpc_route(&mut way.mesh.resources, vec![rpc("a.B", Some("C"), &[("a", 7), ("b", 3), ("none", 0)])]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    for _ in 0..400 {
        let response = answer(sender.send_request(call("/a.B/C"), true).unwrap().0).await;
        assert_eq!((response.status().as_u16(), status(&response).as_str()), (200, ""));
    }
    let (of_one, of_other) = (one.asked(), other.asked());
    assert_eq!(of_one + of_other, 400);
    assert!((220..=340).contains(&of_one), "{of_one} of 400");
    way.end().await;
}

#[tokio::test]
async fn an_answer_without_trailers_gets_no_status_and_is_not_repeated() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let before = pod.asked();
        let (response, _) = connect(way.address).await.send_request(call("/bare"), true).unwrap();
        let (head, mut body) = answer(response).await.into_parts();
        assert_eq!(exactly(&mut body, 3).await, b"bye", "{}", way.name);
        while let Some(piece) = next(&mut body).await {
            assert!(piece.unwrap().is_empty());
        }
        // Its client makes an error of that, as it would without a proxy.
        assert!(body.trailers().await.unwrap().is_none() && !head.headers.contains_key("grpc-status"), "{}", way.name);
        assert_eq!(pod.asked(), before + 1);
        way.end().await;
    }
}

#[tokio::test]
async fn an_upload_that_waits_for_the_pods_window_ends_with_its_client() {
    let pod = Pod::start().await;
    for (round, way) in Way::all(pod.address, AppProtocol::H2c).await.into_iter().enumerate() {
        let mut sender = connect(way.address).await;
        let (response, mut stream) = sender.send_request(call("/deaf"), false).unwrap();
        let _response = answer(response).await;
        // More than the pod's window, less than that and the edge's.
        send(&mut stream, vec![0; 100_000].into(), false).await;
        // Time to get there: a reset overtakes it.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        stream.send_reset(Reason::CANCEL);
        until("the pod hears of it", || pod.resets.lock().unwrap().len() > round).await;
        way.end().await;
    }
}

#[tokio::test]
async fn a_clients_deadline_ejects_no_endpoint() {
    let pods = [Pod::start().await, Pod::start().await];
    let mut way = Way::direct(pods[0].address, AppProtocol::H2c).await;
    way.mesh.resources.endpoints("a", &pods.each_ref().map(|pod| (pod.address, None)));
    grpc_route(&mut way.mesh.resources, vec![rule(PathMatch::Prefix("/".into()), &[("a", 1)])]);
    way.mesh.apply().await;
    let mut sender = connect(way.address).await;
    let hurried = |_| {
        let mut request = call("/hang");
        request.headers_mut().insert("grpc-timeout", "1n".parse().unwrap());
        sender.send_request(request, true).unwrap().0
    };
    for response in Vec::from_iter((0..20).map(hurried)) {
        assert_eq!(status(&answer(response).await), "4");
    }
    let metrics = way.mesh.metrics();
    assert!(!metrics.contains("meshgate_endpoint_ejections_total{"), "{metrics}");
    way.end().await;
}

#[tokio::test]
async fn uploads_behind_whole_answers_keep_nobody_waiting_and_end_when_they_stand_still() {
    async fn by(pod: Pod, way: Way) {
        let mut sender = connect(way.address).await;
        let mut open: Vec<(_, h2::SendStream<Bytes>)> = Vec::new();
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(500));
        for _ in 0..2 * STREAMS {
            let mut request = call("/early");
            request.headers_mut().remove("x-large");
            let (response, stream) = sender.send_request(request, false).unwrap();
            let mut answered = std::pin::pin!(answer(response));
            // Uploads that move keep their streams, so a call that waited for one would never be answered.
            let response = loop {
                tokio::select! {
                    biased;
                    _ = ticks.tick(), if way.name == "direct" => {}
                    response = &mut answered => break response,
                }
                for (_, upload) in &mut open {
                    upload.send_data(Bytes::from_static(b"x"), false).unwrap();
                }
            };
            open.push((response, stream));
        }
        let ended = || pod.resets.lock().unwrap().len();
        if way.name == "direct" {
            assert_eq!(ended(), 0, "the pod's streams were not waited for");
            // Longer than the others are waited for.
            while ended() < open.len() - 1 {
                send(&mut open[0].1, Bytes::from_static(b"x"), false).await;
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            assert_eq!(ended(), open.len() - 1, "what moves goes on");
        }
        until("all have ended", || ended() == open.len()).await;
        way.end().await;
    }
    let (one, other) = (Pod::start().await, Pod::start().await);
    let ways = (Way::direct(one.address, AppProtocol::H2c).await, Way::tunnel(other.address, AppProtocol::H2c).await);
    let both = async { tokio::join!(by(one, ways.0), by(other, ways.1)) };
    tokio::time::timeout(3 * TIMEOUT, both).await.expect("they go on for ever");
}

#[tokio::test]
async fn trailers_of_a_request_reach_the_pod_on_a_connection_that_outlives_tables() {
    let pod = Pod::start().await;
    for (round, mut way) in Way::all(pod.address, AppProtocol::H2c).await.into_iter().enumerate() {
        let mut sender = connect(way.address).await;
        for number in 0..3 {
            let (response, mut stream) = sender.send_request(call("/echo"), false).unwrap();
            send(&mut stream, Bytes::from_static(b"body"), false).await;
            stream.send_trailers(HeaderMap::from_iter([("x-sum".parse().unwrap(), number.into())])).unwrap();
            let mut body = answer(response).await.into_body();
            assert_eq!(exactly(&mut body, 4).await, b"body");
            assert_eq!(body.trailers().await.unwrap().unwrap()["x-sum"], number.to_string(), "{}", way.name);
            way.mesh.resources.route(
                &format!("more-{number}"),
                &[("http", HostPattern::Any)],
                vec![prefix("/more", "a")],
            );
            way.mesh.apply().await;
        }
        assert_eq!(pod.connections(), round + 1, "{}", way.name);
        way.end().await;
    }
}
