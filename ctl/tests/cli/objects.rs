//! `policies`, `describe`, and the completion of names.

use std::process::Command;

use meshgate_proto::admin::objects_server::{Objects, ObjectsServer};
use meshgate_proto::admin::*;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::fake::{self, Fake, Run};

type Reply<T> = Result<Response<T>, Status>;

/// A peer whose only object is a rejected policy.
struct OnePolicy;

fn policy() -> PolicyInfo {
    let mut policy = PolicyInfo::default();
    policy.kind = "RoutePolicy".into();
    policy.namespace = "shop".into();
    policy.name = "login".into();
    policy.targets = vec!["httproute/shop/cart".into()];
    policy.effects = vec!["closes its targets".into()];
    policy.state = "rejected".into();
    policy.findings = vec![Finding {
        code: "MG0001".into(),
        severity: "error".into(),
        kind: "RoutePolicy".into(),
        namespace: "shop".into(),
        name: "login".into(),
        message: "no such Secret".into(),
        ..Finding::default()
    }];
    policy
}

#[tonic::async_trait]
impl Objects for OnePolicy {
    async fn list_policies(&self, request: Request<ListPoliciesRequest>) -> Reply<ListPoliciesResponse> {
        let mut response = ListPoliciesResponse::default();
        response.policies.extend(matches!(request.get_ref().namespace.as_str(), "" | "shop").then(policy));
        Ok(Response::new(response))
    }

    async fn list_objects(&self, request: Request<ListObjectsRequest>) -> Reply<ListObjectsResponse> {
        let mut response = ListObjectsResponse::default();
        response.objects = match request.get_ref().kind.as_str() {
            "Namespace" => vec!["namespace/shop".into(), "namespace/not valid".into()],
            "RoutePolicy" => vec!["routepolicy/shop/login".into()],
            _ => Vec::new(),
        };
        Ok(Response::new(response))
    }

    async fn describe_object(&self, request: Request<DescribeObjectRequest>) -> Reply<DescribeObjectResponse> {
        let request = request.into_inner();
        let mut response = DescribeObjectResponse::default();
        response.state = "not_found".into();
        if [request.kind, request.namespace, request.name] == ["RoutePolicy", "shop", "login"] {
            let mut detail = ObjectDetail::default();
            detail.name = "Uses".into();
            detail.value = "secret/shop/users".into();
            response.state = policy().state;
            response.findings = policy().findings;
            response.details = vec![detail];
            response.policies = vec![policy()];
        }
        Ok(Response::new(response))
    }
}

/// Starts the peer, and returns the flag that names it.
fn serve(runtime: &Runtime) -> String {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let flag = format!("--server {}", listener.local_addr().unwrap());
    let server = tonic::transport::Server::builder().add_service(ObjectsServer::new(OnePolicy));
    runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    flag
}

#[test]
fn a_rejected_policy_is_listed_with_its_finding() {
    let runtime = Runtime::new().unwrap();
    let server = serve(&runtime);
    let run = fake::run(&format!("{server} policies"));
    assert_eq!(run.code, 1);
    assert!(run.stdout.contains("rejected") && run.stderr.contains("MG0001: no such Secret"), "{}", run.stderr);
    assert_eq!(fake::run(&format!("{server} policies -n other")).code, 0);
    assert_eq!(fake::run(&format!("{server} policies -o json")).stdout, include_str!("../golden/policies.json"));
}

#[test]
fn describe_takes_names_as_kubectl_does_and_suggests_near_ones() {
    let runtime = Runtime::new().unwrap();
    let server = serve(&runtime);
    for name in ["routepolicy/shop/login", "routepolicies login -n shop", "RoutePolicy/login -n shop"] {
        let run = fake::run(&format!("{server} describe {name} -o json"));
        assert_eq!(run.stdout, include_str!("../golden/describe.json"), "{name}");
        assert_eq!(run.code, 1);
    }
    for name in ["login", "logni -n shop"] {
        let run = fake::run(&format!("{server} describe routepolicy {name}"));
        assert!(run.code == 1 && run.stderr.contains("Did you mean routepolicy/shop/login?"), "{}", run.stderr);
    }
    assert!(fake::run(&format!("{server} describe cm ca")).stderr.contains("configmap/default/ca was not found"));
}

#[test]
fn describe_shows_what_an_older_peer_knows() {
    let peer = Fake { findings: ListFindingsResponse { findings: policy().findings }, ..Fake::default() }.serve();
    let run = peer.run("describe routepolicy/shop/login");
    assert!(run.stdout.starts_with("routepolicy/shop/login: rejected\n"), "{}", run.stdout);
    assert!(run.stderr.contains("older version"), "{}", run.stderr);
}

#[test]
fn bash_completes_names_and_namespaces() {
    let runtime = Runtime::new().unwrap();
    let server = serve(&runtime);
    let script =
        r#"source <("$0" completion bash); COMP_LINE=$1; COMP_POINT=${#1}; _meshctl "$0"; echo "${COMPREPLY[*]}""#;
    for (words, expected) in [
        ("routes -n ", "shop"),
        ("describe routep", "routepolicy"),
        ("describe routepolicy ", "shop/login"),
        ("-n shop describe routepolicy l", "login"),
        ("wait routepolicies/", "routepolicies/shop/login"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["-c", script, env!("CARGO_BIN_EXE_meshctl")]).arg(format!("meshctl {server} {words}"));
        assert_eq!(Run::from(bash.output().unwrap()).stdout.trim(), expected, "{words}");
    }
}

#[test]
fn completion_is_silent_if_no_peer_responds() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!("meshctl --server {} routes -n ", silent.local_addr().unwrap());
    let run = Run::from(fake::meshctl("completion bash").env("MESHCTL_COMPLETE", line).output().unwrap());
    assert!(run.code == 0 && run.stdout.is_empty() && run.stderr.is_empty(), "{}{}", run.stdout, run.stderr);
}
