//! The output and exit code of each subcommand.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use meshgate_proto::admin::*;
use meshgate_version::{COMMIT, PROFILE};

use crate::fake::{self, Fake, mesh, meshctl};

/// Joins lines so that expected tables stay readable in the source.
fn lines(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

#[test]
fn routes() {
    let fake = mesh::fake();
    let asked = fake.asked.clone();
    let peer = fake.serve();
    let run = peer.run("routes");
    let expected = lines(&[
        "HOST                        PORT   PATH      MATCH   RULE                     BACKENDS",
        "shop.example                443    /cart/*   GET     httproute/shop/cart#2    service/shop/cart:8080",
        "*                           80     /*        -       ingress/shop/all#0       service/shop/shop:80",
        "service/shop/cart for web   80     /v2/*     -       httproute/shop/split#0   cart-v2:80",
    ]);
    assert_eq!((run.code, run.stdout), (0, expected));

    let wide = peer.run("routes -o wide --no-headers");
    let first = wide.stdout.lines().next().unwrap();
    assert!(
        first.ends_with(
            "retry   2/18233   3/3   gateway/infra/edge          https   HTTPS   127.1.0.2:10443                   7"
        ),
        "{first}"
    );
    assert_eq!(peer.run("routes -o name -A").stdout, "httproute/shop/cart\ningress/shop/all\nhttproute/shop/split\n");

    assert_eq!(peer.run("routes --host a.example -n shop --gateway infra/edge").code, 0);
    let question = asked.lock().unwrap().join("\n");
    assert!(question.contains(r#"host: "a.example", namespace: "shop", gateway: "infra/edge""#), "{question}");
}

#[test]
fn a_listing_works_without_a_leader_and_says_what_it_lacks() {
    let run = Fake { silent_leader: true, ..mesh::fake() }.serve().run("routes");
    assert!(run.code == 0 && run.stdout.contains("httproute/shop/cart"), "{}", run.stdout);
    assert!(run.stderr.contains("rejected objects are not shown"), "{}", run.stderr);
}

#[test]
fn mesh_pods() {
    let fake = mesh::fake();
    let asked = fake.asked.clone();
    let peer = fake.serve();
    let run = peer.run("mesh -n shop");
    let expected = lines(&[
        "POD               NODE     MODE     CAPTURE    ENCRYPTED   PROBLEM",
        "pod/shop/cart-0   node-a   strict   captured   99%         -",
        "pod/shop/cart-1   node-a   strict   captured   99%         -",
        "pod/shop/cart-2   node-b   strict   unknown    -           no response",
    ]);
    assert_eq!((run.code, run.stdout), (1, expected));
    assert!(run.stderr.starts_with("node-a: unencrypted connections while no peer was serving: 4."), "{}", run.stderr);
    assert!(asked.lock().unwrap().last().unwrap().contains(r#"namespace: "shop""#));
    assert_eq!(peer.run("mesh -o name").stdout, "pod/shop/cart-0\npod/shop/cart-1\npod/shop/cart-2\n");

    let mut healthy = mesh::fake();
    healthy.pods.pods.truncate(1);
    let run = healthy.serve().run("mesh -o wide --no-headers");
    assert_eq!(
        run.stdout,
        "pod/shop/cart-0   node-a   strict   captured   100%   serviceaccount/shop/cart   999   0   -\n"
    );
    assert_eq!(run.code, 0);

    let run = Fake::default().serve().run("mesh");
    assert_eq!((run.code, run.stdout.as_str()), (0, ""));
    assert!(run.stderr.starts_with("No pods are enrolled."), "{}", run.stderr);
}

#[test]
fn a_namespace_without_enrolled_pods_is_a_finding() {
    let peer = Fake::default().serve();
    for args in ["mesh -n shpo", "mesh -n shpo --plaintext"] {
        let run = peer.run(args);
        assert!(run.code == 1 && run.stderr.contains("in the namespace shpo. Check its name."), "{}", run.stderr);
    }
}

#[test]
fn explain() {
    let fake = mesh::fake();
    let asked = fake.asked.clone();
    let peer = fake.serve();
    let run = peer.run("explain -X POST https://shop.example/cart -H x-a:b");
    let expected = lines(&[
        "gateway/infra/edge, port 443: ingress/shop/all#0",
        "TRIED            HOST           PATH      MATCH   RULE                    BACKENDS                 POLICIES",
        "no: method GET   shop.example   /cart/*   GET     httproute/shop/cart#2   service/shop/cart:8080   retry",
        "taken            *              /*        -       ingress/shop/all#0      service/shop/shop:80     -",
        "",
        "BACKEND                ENDPOINT        NODE     POD",
        "service/shop/shop:80   10.0.0.7:8080   node-b   pod/shop/shop-0",
    ]);
    assert_eq!((run.code, run.stdout), (0, expected));
    assert_eq!(run.stderr, "1 other rule for this host has a different path; use -o wide to show them.\n");
    assert_eq!(peer.run("explain shop.example -o name").stdout, "ingress/shop/all\n");
    let question = asked.lock().unwrap().first().unwrap().clone();
    assert!(question.contains(r#"method: "POST", url: "https://shop.example/cart""#), "{question}");
}

#[test]
fn explain_offline() {
    let examples = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/../manifests/examples/demo";
    let ask = |question: &str| fake::run(&format!("explain -f {examples} {question} --gateway edge/web"));
    let run = ask("http://shop.example/checkout/1 -H x-canary:always");
    let said = |text: &str| run.stdout.lines().any(|line| line.starts_with(text));
    assert!(said("gateway/edge/web, port 8080: httproute/shop/checkout-canary#0"), "{}", run.stdout);
    assert!(said("taken") && said("later"), "{}", run.stdout);
    assert_eq!(ask("http://shop.example/checkout/1 -o name").stdout, "httproute/shop/checkout-canary\n");
    for (question, code, text) in [
        ("http://shop.example/../x", 1, "is rejected: 400 path_above_root"),
        ("ftp://shop.example/", 1, "is rejected: 400"),
        ("http://shop.example:9/", 1, "reaches no listener"),
        ("-X A@B http://shop.example/", 2, ""),
        ("-H nothing http://shop.example/", 2, ""),
    ] {
        let run = ask(question);
        assert_eq!(run.code, code, "{question}: {}{}", run.stdout, run.stderr);
        assert!(run.stdout.contains(text), "{question}: {}", run.stdout);
    }
}

#[test]
fn routes_say_when_some_peers_lag() {
    let fake = mesh::fake();
    fake.routes.lock().unwrap().live = 2;
    assert!(fake.serve().run("routes").stderr.starts_with("Only 2 of 3 peers serve this revision"));
}

#[test]
fn no_routes() {
    let run = Fake::default().serve().run("routes -n shop");
    assert_eq!(run.code, 0);
    assert!(run.stdout.starts_with("HOST   PORT"), "{}", run.stdout);
    assert!(run.stderr.starts_with("No routes match"), "{}", run.stderr);
}

#[test]
fn five_thousand_routes_arrive_whole() {
    let fake = mesh::fake();
    {
        let mut answer = fake.routes.lock().unwrap();
        let route = answer.routes[0].clone();
        answer.routes = (0..5000)
            .map(|n| Route { host: format!("h{n}.example"), qualified_backends: "b".repeat(1200), ..route.clone() })
            .collect();
    }
    let run = fake.serve().run("routes -o wide --no-headers");
    assert_eq!((run.code, run.stdout.lines().count()), (0, 5000));
    // Above the usual limit of 4 MiB a message, and nothing is truncated.
    assert!(run.stdout.len() > 6 << 20);
}

#[test]
fn watched_routes() {
    let fake = mesh::fake();
    let routes = fake.routes.clone();
    let peer = fake.serve();
    let command = format!("--server {} routes --watch -o wide --no-headers", peer.address);
    let mut child = meshctl(&command).stdout(Stdio::piped()).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines().map(|line| line.unwrap());
    assert!(out.next().unwrap().contains("service/shop/cart:8080"));
    assert!(out.next().unwrap().contains("ingress/shop/all#0"));
    assert!(out.next().unwrap().contains("shop/split#0"));
    {
        let mut answer = routes.lock().unwrap();
        answer.head = Some(HeadId { epoch: 2, rev: 18234 });
        answer.routes[0].qualified_backends = "service/shop/cart:9090".into();
        answer.routes.truncate(1);
    }
    let changed = out.next().unwrap();
    let gone = out.next().unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(changed.contains("cart:9090   ") && changed.contains("2/18234"), "{changed}");
    assert!(gone.contains("ingress/shop/all#0") && gone.ends_with("gone"), "{gone}");
}

#[test]
fn peers() {
    let peer = mesh::fake().serve();
    let run = peer.run("peers");
    let rows: Vec<Vec<&str>> = run.stdout.lines().map(|line| line.split("   ").map(str::trim).collect()).collect();
    let header = "NODE READY STATE VERSION HEAD ROOT LAG TUNNEL LOSS RTT MTU GSO CERT";
    assert_eq!(run.stdout.lines().next().unwrap().split_whitespace().collect::<Vec<_>>().join(" "), header);
    let cells = |row: usize| rows[row].iter().filter(|cell| !cell.is_empty()).copied().collect::<Vec<_>>();
    assert_eq!(
        cells(1)[..12],
        ["node-a", "yes", "serving", "0.1.0", "2/18233", "9f3a…c1", "0", "-", "-", "-", "-", "-"]
    );
    assert_eq!(cells(2)[7..12], ["1 quic", "0.0%", "0.4ms", "8952", "on"]);
    assert_eq!(cells(3)[1..3], ["no", "draining"]);
    assert_eq!(cells(3)[6..], ["3", "2 tcp!", "1.5%", "0.4ms", "-", "off", "expired"]);
    assert_eq!(cells(4)[7..], ["none!", "-", "-", "-", "-", "-"]);
    assert_eq!(run.code, 0);
    assert_eq!(peer.run("peers -o name").stdout, "peer/node-a\npeer/node-b\npeer/node-c\npeer/node-d\n");
}

#[test]
fn verify() {
    let run = mesh::fake().serve().run("verify");
    let expected = "3/3 nodes at epoch 2 rev 18233 root 9f3a…c1; signature ok (leader node-c); 0 divergent\n";
    assert_eq!((run.code, run.stdout.as_str()), (0, expected));

    // A peer that lists itself isn't counted twice.
    let mut fake = mesh::fake();
    fake.verify.peers.insert(0, mesh::digest("node-a", "same"));
    assert_eq!(fake.serve().run("verify").stdout, expected);
}

#[test]
fn verify_finds() {
    let mut fake = mesh::fake();
    fake.verify.peers[0].verdict = "divergent".into();
    fake.verify.peers[1].held = vec!["HTTPRoute shop/cart".into()];
    let run = fake.serve().run("verify");
    assert_eq!(run.code, 1);
    let root = mesh::ROOT;
    let expected = lines(&[
        "2/3 nodes at epoch 2 rev 18233 root 9f3a…c1; signature ok (leader node-c); 1 divergent",
        "node-c: could not apply httproute/shop/cart and serves its previous version",
        &format!("NODE     HEAD      ROOT{:63}VERDICT     HELD", ""),
        &format!("node-b   2/18233   {root}   divergent   0"),
        &format!("node-c   2/18233   {root}   same        1"),
    ]);
    assert_eq!(run.stdout, expected);

    let mut fake = mesh::fake();
    fake.verify.signature_ok = false;
    fake.verify.problem = "no certificate for epoch 2".into();
    let run = fake.serve().run("verify");
    assert_eq!(run.code, 1);
    assert!(run.stdout.contains("2/3 nodes") && run.stdout.contains("signature INVALID"), "{}", run.stdout);
    assert!(run.stdout.contains("node-a: no certificate for epoch 2"), "{}", run.stdout);
}

#[test]
fn leader() {
    let run = mesh::fake().serve().run("leader");
    let words: Vec<&str> = run.stdout.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(words[..3], ["2", "node-c", "2025-10-09T08:53:20Z"]);
    assert_eq!((run.code, words[4]), (0, "18233"));

    let run = Fake::default().serve().run("leader");
    assert!(run.stdout.contains("<none>") && run.stderr.contains("There is no leader"));
    assert_eq!(run.code, 1);
}

#[test]
fn analyze() {
    let mut fake = mesh::fake();
    fake.findings = mesh::findings();
    let run = fake.serve().run("analyze");
    let expected = lines(&[
        "Error MG0201 gatewayclass/meshgate: no such controller",
        "Warning MG0102 httproute/shop/all spec.rules[0]: shadowed by shop/cart rule 2 (routes.yaml:31)",
    ]);
    assert_eq!((run.code, run.stdout), (1, expected));
    assert_eq!(run.stderr, "1 error, 1 warning.\n");

    let run = mesh::fake().serve().run("analyze");
    assert_eq!((run.code, run.stdout.as_str()), (0, "No findings.\n"));
}

#[test]
fn status() {
    let mut fake = mesh::fake();
    fake.status.bound.iter_mut().for_each(|bound| bound.gateway = "Gateway infra/edge".into());
    let run = fake.serve().run("status");
    let expected = lines(&[
        "node       node-a, version 0.1.0, up 3m",
        "ready      yes",
        "head       2/18233 root 9f3a…c1",
        "leader     node-c",
        "peers      3 alive",
        "routes     2",
        "findings   0",
        "requests   1000 (600 local, 398 by tunnel, 2 failed)",
        "",
        "GATEWAY              PORT   PROTOCOL   ADDRESS           BOUND",
        "gateway/infra/edge   443    HTTPS      127.1.0.2:10443   yes",
        "gateway/infra/edge   80     HTTP       127.1.0.2:10443   no: address in use",
    ]);
    assert_eq!((run.code, run.stdout), (0, expected));

    let mut fake = mesh::fake();
    fake.status.ready = false;
    fake.status.not_ready_reason = "no snapshot yet".into();
    let run = fake.serve().run("status");
    assert!(run.stdout.contains("ready      no: no snapshot yet"), "{}", run.stdout);
    assert_eq!(run.code, 1);
}

#[test]
fn version() {
    let own = format!("meshctl   {}   {COMMIT}   {PROFILE}\n", env!("CARGO_PKG_VERSION"));
    let mut fake = mesh::fake();
    fake.peers.peers[1].version = "0.3.0+1a2b3c4d.release".into();
    let run = fake.serve().run("version");
    assert_eq!(run.code, 0);
    let rows: Vec<Vec<&str>> = run.stdout.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[1..3], [["node-a", "0.1.0", "-", "-"], ["node-b", "0.3.0", "1a2b3c4d", "release"]]);
    assert_eq!(fake::run("version --client").stdout, own);
    let run = fake::run(&format!("version --server {}", fake::nobody()));
    assert_eq!((run.code, run.stdout), (3, own));
}
