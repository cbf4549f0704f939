//! The `Objects` service, on the leader and on a peer that forwards to it.

use meshgate_proto::admin as pb;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::objects_client::ObjectsClient;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use crate::admin::manifest;
use crate::peer::declare;
use crate::support::{Process, eventually};

const OBJECTS: &str = "\
Secret keys stringData: {client: hidden-0123456789abcdef}
Pod cart spec: {nodeName: n84, containers: []}, status: {phase: Running, podIP: 127.84.2.1}
AuthorizationPolicy all spec: {targetRefs: [{kind: Pod, selector: {}}], rules: []}
AuthorizationPolicy none spec: {targetRefs: [{kind: Pod, selector: {matchLabels: {app: x}}}], rules: []}
Service empty spec: {ports: [{port: 80}]}
HTTPRoute dead spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: empty, port: 80}]}]}
RoutePolicy half spec: {targetRefs: [{kind: HTTPRoute, name: nope}, {kind: HTTPRoute, name: dead}], \
requestHeaders: {set: [{name: Authorization, value: hidden}]}}
RoutePolicy broken spec: {targetRefs: [{kind: HTTPRoute, name: redirect}], basicAuth: {secretRef: {name: gone}}}
RoutePolicy edge spec: {targetRefs: [{kind: Gateway, name: web}], responseHeaders: {set: [{name: x-a, value: hidden}]}}";

async fn connect(number: u8) -> Option<ObjectsClient<Channel>> {
    let endpoint = Channel::from_shared(format!("http://127.{number}.0.1:15000")).unwrap();
    endpoint.connect().await.ok().map(ObjectsClient::new)
}

async fn policies(number: u8) -> Option<Vec<String>> {
    let listed = connect(number).await?.list_policies(pb::ListPoliciesRequest::default()).await.ok()?;
    let line = |it: &pb::PolicyInfo| {
        format!("{} {} {:?}: {}: {}", it.name, it.state, it.pods, it.targets.join(","), it.effects.join(","))
    };
    Some(listed.get_ref().policies.iter().map(line).collect())
}

async fn describe(number: u8, kind: &str, name: &str) -> pb::DescribeObjectResponse {
    let mut request = pb::DescribeObjectRequest::default();
    request.kind = kind.to_owned();
    request.namespace = "default".to_owned();
    request.name = name.to_owned();
    connect(number).await.unwrap().describe_object(request).await.unwrap().into_inner()
}

async fn check(number: u8) {
    let expected = [
        "all active Some(1): all pods: allow: nothing",
        "none inactive Some(0): pods app=x: allow: nothing",
        "broken rejected None: httproute/default/redirect: closes its targets",
        "edge active None: gateway/default/web: responseHeaders",
        "half rejected None: httproute/default/nope,httproute/default/dead: requestHeaders",
    ];
    assert_eq!(policies(number).await.unwrap(), expected);

    let route = describe(number, "HTTPRoute", "redirect").await;
    assert_eq!(Vec::from_iter(route.policies.iter().map(|it| it.name.as_str())), ["broken", "edge"]);
    assert!(route.policies[0].findings.iter().any(|it| it.message.contains("gone")), "{route:?}");
    assert_eq!(route.details[0].value, "gateway/default/web#http");
    let pod = describe(number, "Pod", "cart").await;
    assert_eq!(Vec::from_iter(pod.policies.iter().map(|it| it.name.as_str())), ["all"]);
    let secret = describe(number, "Secret", "keys").await;
    assert_eq!(secret.state, "not_found", "nothing names it");
    assert_eq!(describe(number, "Secret", "gone").await.reason, "it is needed by routepolicy/default/broken");
    assert_eq!(describe(number, "RoutePolicy", "half").await.reason, "it still applies to httproute/default/dead");
    let dead = describe(number, "HTTPRoute", "dead").await.reason;
    assert!(dead.contains("service/default/empty has no ready endpoint") && dead.contains("listener tls of"), "{dead}");
    assert!(!format!("{secret:?} {route:?}").contains("hidden"));
    assert_eq!(describe(number, "Gateway", "wbe").await.state, "not_found");

    let mut request = pb::ListObjectsRequest::default();
    request.kind = "Namespace".to_owned();
    let namespaces = connect(number).await.unwrap().list_objects(request).await.unwrap();
    assert_eq!(namespaces.into_inner().objects, ["namespace/default"]);
    let mut request = pb::ListObjectsRequest::default();
    request.kind = "Secret".to_owned();
    assert!(connect(number).await.unwrap().list_objects(request).await.unwrap().into_inner().objects.is_empty());
}

#[test]
fn every_peer_lists_policies_and_describes_objects() {
    let folder = tempfile::tempdir().unwrap();
    let objects = OBJECTS.lines().map(|line| Vec::from_iter(line.splitn(3, ' ')));
    let unserved = "{name: tls, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: lost}]}}";
    declare(folder.path(), unserved, &Vec::from_iter(objects.map(|words| manifest(words[0], words[1], words[2]))));
    let runtime = Runtime::new().unwrap();
    let wait_for =
        |number: u8| eventually(folder.path(), "a response", || runtime.block_on(policies(number)).is_some());

    let leader = Process::start(folder.path(), 84, "roles: [gateway, reconciler]\nseeds: [85]\n");
    wait_for(84);
    runtime.block_on(check(84));
    let _follower = Process::start(folder.path(), 85, "roles: [gateway]\nseeds: [84]\n");
    wait_for(85);
    runtime.block_on(check(85));

    drop(leader);
    let channel = runtime.block_on(Channel::from_static("http://127.85.0.1:15000").connect()).unwrap();
    eventually(folder.path(), "the listing says that it lacks the leader's part", || {
        let mut client = InspectClient::new(channel.clone());
        let listed = runtime.block_on(client.list_gateways(pb::ListGatewaysRequest::default()));
        listed.is_ok_and(|it| it.get_ref().missing.iter().any(|node| node.problem.contains("rejected listeners")))
    });
}
