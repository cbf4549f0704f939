//! Leader election with a Kubernetes Lease.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use meshgate_control::elect::{KnownEpochs, Term};
use meshgate_control::kubernetes::lease::{self, LeaseCandidate};
use meshgate_control::kubernetes::{KubeSource, client, start};
use meshgate_core::replica::{KUBERNETES_TIMES, LeaseTimes};
use meshgate_identity::InstanceId;
use meshgate_runtime::drain::{self, DrainControl, Phase};
use serde_json::json;
use tokio::sync::watch;

use super::proxy::Proxy;
use super::reads::route;
use super::seen::Seen;
use super::server::{Objects, Server, UP};

/// Timings that keep the tests short.
const QUICK: LeaseTimes = LeaseTimes {
    lease: Duration::from_secs(3),
    renew_deadline: Duration::from_secs(2),
    retry: Duration::from_millis(500),
};

pub struct Running {
    pub source: KubeSource,
    pub terms: watch::Receiver<Option<Term>>,
    pub control: DrainControl,
    task: tokio::task::JoinHandle<()>,
}

pub async fn candidate(server: &Server, port: u16, objects: &Objects, node: &str, seen: u64) -> Running {
    candidate_who((true, QUICK), server, port, objects, node, seen).await
}

/// A candidate that always takes itself for the next leader, or never.
async fn candidate_who(
    (is_next, times): (bool, LeaseTimes),
    server: &Server,
    port: u16,
    objects: &Objects,
    node: &str,
    seen: u64,
) -> Running {
    let (control, drain) = drain::channel();
    let (sender, terms) = watch::channel(None);
    let requests = client::requests(&server.config(port)).await.unwrap();
    let (source, reading) =
        start(requests.clone(), client::watches(&server.config(port)).await.unwrap(), false, drain.clone());
    tokio::spawn(reading);
    let candidate = LeaseCandidate {
        client: requests,
        namespace: objects.namespace.clone(),
        node: node.into(),
        instance: InstanceId(rand::random()),
        epochs: KnownEpochs::alone(seen),
        source: source.clone(),
        is_next: Box::new(move || is_next),
    };
    Running { source, terms, control, task: tokio::spawn(lease::run_with(times, candidate, sender, drain)) }
}

impl Running {
    /// The next term above an epoch.
    pub async fn leads(&mut self, above: u64, within: Duration) -> Term {
        let wait = self.terms.wait_for(|term| term.as_ref().is_some_and(|term| term.epoch > above && term.holds()));
        let term = tokio::time::timeout(within, wait).await.expect("leads in time").unwrap().clone();
        term.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_killed_leader_is_followed_in_5_s_and_a_released_lease_in_1_s() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("lead").await;
    let mut one = candidate(server, server.port, &objects, "a", 41).await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    assert!(first.epoch > 41, "above what peers have seen");
    let mut two = candidate(server, server.port, &objects, "b", 0).await;
    // Long enough for two renewals that read nothing.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(first.holds() && two.terms.borrow().is_none());

    // `kill -9`: it says nothing any more.
    one.task.abort();
    let killed = Instant::now();
    let second = two.leads(first.epoch, Duration::from_secs(5)).await;
    println!("after a kill: {:?}", killed.elapsed());
    assert!(!first.holds(), "whoever still holds the old term sees that it is over");

    // Killed, and started again in its pod, which knows that nobody else holds the Lease in its name.
    two.task.abort();
    let killed = Instant::now();
    let mut two = candidate(server, server.port, &objects, "b", 0).await;
    let second = two.leads(second.epoch, Duration::from_secs(2)).await;
    println!("after a restart: {:?}", killed.elapsed());

    let mut three = candidate(server, server.port, &objects, "c", 0).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let drained = Instant::now();
    two.control.advance(Phase::Draining);
    let third = three.leads(second.epoch, Duration::from_secs(1)).await;
    println!("after a release: {:?}", drained.elapsed());
    assert_eq!(third.epoch, second.epoch + 1);
    assert!(!second.holds());
    let lease = objects.read("leases", lease::LEASE).await;
    assert!(lease["spec"]["holderIdentity"].as_str().unwrap().starts_with("c/"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_next_leader_reads_ahead_and_misses_nothing() {
    let server = Server::get();
    // Nobody else lists meanwhile.
    let _alone = UP.write().await;
    let objects = server.namespace("ahead").await;
    for name in ["stays", "goes", "changes"] {
        objects.create("httproutes", name, route("before.example")).await;
    }
    let mut one = candidate(server, server.port, &objects, "a", 0).await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    let leading = Seen::open(&one.source, &objects.namespace);
    let mut two = candidate(server, server.port, &objects, "b", 0).await;
    let lists = async || objects.answered("httproutes", "LIST", 200).await;

    let before = lists().await;
    one.control.advance(Phase::Lead);
    while lists().await == before {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(first.holds() && two.terms.borrow().is_none(), "it leads on meanwhile");
    objects.merge("httproutes", "changes", json!({"spec": {"hostnames": ["after.example"]}})).await;
    objects.delete("httproutes", "goes").await;
    let read = lists().await;
    one.control.advance(Phase::Draining);
    two.leads(first.epoch, Duration::from_secs(1)).await;
    let seen = Seen::open(&two.source, &objects.namespace);
    assert_eq!((seen.objects.len(), seen.host("changes")), (2, Some("after.example")));
    assert_eq!(lists().await, read, "nothing is listed again");
    drop(leading);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn only_who_is_next_has_read_everything_and_it_believes_no_watch_that_hangs() {
    let server = Server::get();
    // Nobody else lists meanwhile.
    let _alone = UP.write().await;
    let objects = server.namespace("next").await;
    for name in ["stays", "goes", "changes"] {
        objects.create("httproutes", name, route("before.example")).await;
    }
    let mut one = candidate(server, server.port, &objects, "a", 0).await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    let leading = Seen::open(&one.source, &objects.namespace);
    let before = objects.answered("httproutes", "LIST", 200).await;
    // Before the next one, so that it would have read by then.
    let three = candidate_who((false, QUICK), server, server.port, &objects, "c", 0).await;
    let proxy = Proxy::to(server.port).await;
    let mut two = candidate(server, proxy.port, &objects, "b", 0).await;
    let give_up = Instant::now() + Duration::from_secs(20);
    while objects.answered("httproutes", "LIST", 200).await == before {
        assert!(Instant::now() < give_up, "it reads while nothing is wrong with the leader");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Until its watches have begun.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(first.holds() && two.terms.borrow().is_none());
    assert_eq!(objects.answered("httproutes", "LIST", 200).await, before + 1, "only who is next lists");
    three.task.abort();

    // What comes now never arrives; later connections are as ever.
    proxy.delay(Duration::from_secs(3600));
    objects.merge("httproutes", "changes", json!({"spec": {"hostnames": ["after.example"]}})).await;
    objects.delete("httproutes", "goes").await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    proxy.delay(Duration::ZERO);
    one.task.abort();
    two.leads(first.epoch, Duration::from_secs(10)).await;
    let seen = Seen::open(&two.source, &objects.namespace);
    assert_eq!((seen.objects.len(), seen.host("changes")), (2, Some("after.example")));
    drop(leading);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn no_epoch_is_led_twice_whatever_is_deleted() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("epochs").await;
    let mut running = Vec::new();
    for node in ["a", "b", "c"] {
        running.push(candidate(server, server.port, &objects, node, 0).await);
    }
    let mut led: BTreeMap<u64, usize> = BTreeMap::new();
    let (end, mut delete_at) = (Instant::now() + Duration::from_secs(8), Instant::now());
    while Instant::now() < end {
        for (who, candidate) in running.iter().enumerate() {
            let Some(term) = candidate.terms.borrow().clone().filter(Term::holds) else { continue };
            let before = *led.entry(term.epoch).or_insert(who);
            assert_eq!(before, who, "epoch {} was led by two", term.epoch);
        }
        if Instant::now() > delete_at && !led.is_empty() {
            delete_at = Instant::now() + Duration::from_millis(700);
            // It may be gone already, or just be made anew.
            let leases: kube::Api<k8s_openapi::api::coordination::v1::Lease> =
                kube::Api::namespaced(objects.client.clone(), &objects.namespace);
            let _ = leases.delete(lease::LEASE, &kube::api::DeleteParams::default()).await;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    println!("led: {led:?}");
    assert!(!led.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_deleted_epoch_is_stored_again_and_a_damaged_one_is_no_zero() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("epoch").await;
    let mut one = candidate(server, server.port, &objects, "a", 6).await;
    let epoch = one.leads(0, Duration::from_secs(10)).await.epoch;
    assert!(epoch > 6, "above what peers have seen");
    assert_eq!(objects.read("configmaps", lease::EPOCH).await["data"]["epoch"], epoch.to_string());
    objects.merge("configmaps", lease::EPOCH, json!({"data": {"epoch": "3"}})).await;
    let give_up = Instant::now() + Duration::from_secs(30);
    let epoch = epoch.to_string();
    while objects.read("configmaps", lease::EPOCH).await["data"]["epoch"] != epoch {
        assert!(Instant::now() < give_up, "stored again");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    one.control.advance(Phase::Draining);
    one.task.await.unwrap();
    objects.merge("configmaps", lease::EPOCH, json!({"data": {"epoch": "seven"}})).await;
    let mut two = candidate(server, server.port, &objects, "b", 0).await;
    let led = tokio::time::timeout(Duration::from_secs(2), two.terms.wait_for(Option::is_some)).await.is_ok();
    assert!(!led, "guessing would break the fence");
    objects.merge("configmaps", lease::EPOCH, json!({"data": {"epoch": "8"}})).await;
    assert_eq!(two.leads(0, Duration::from_secs(5)).await.epoch, 9);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn a_leader_steps_down_where_the_api_server_is_slow_and_leads_again_in_10_s() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("slow").await;
    let proxy = Proxy::to(server.port).await;
    let mut one = candidate(server, proxy.port, &objects, "a", 0).await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    proxy.delay(Duration::from_secs(5));
    let slow = Instant::now();
    while first.holds() {
        assert!(slow.elapsed() < Duration::from_secs(3), "no renewal, no term");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // Slow for long enough that writes of before arrive late.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(one.terms.borrow().as_ref().is_none_or(|term| !term.holds()));
    proxy.delay(Duration::ZERO);
    let again = Instant::now();
    let second = one.leads(first.epoch, Duration::from_secs(10)).await;
    println!("leads again after {:?}, epoch {}", again.elapsed(), second.epoch);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_default_timings_take_hold_and_release_the_lease_at_one_second_a_request() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("second").await;
    let proxy = Proxy::to(server.port).await;
    proxy.delay(Duration::from_secs(1));
    let start = async |node| candidate_who((true, KUBERNETES_TIMES), server, proxy.port, &objects, node, 0).await;
    let mut one = start("a").await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    assert_eq!(first.epoch, 1, "at the first attempt");
    let mut two = start("b").await;
    // Long enough for a renewal that reads the Lease and the epoch again.
    let end = Instant::now() + Duration::from_secs(28);
    while Instant::now() < end {
        assert!(first.holds() && two.terms.borrow().is_none());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    one.task.abort();
    let killed = Instant::now();
    let second = two.leads(first.epoch, Duration::from_secs(20)).await;
    println!("after a kill: {:?}", killed.elapsed());
    assert_eq!(second.epoch, 2);

    let mut three = start("c").await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(second.holds());
    two.control.advance(Phase::Draining);
    let drained = Instant::now();
    assert_eq!(three.leads(second.epoch, KUBERNETES_TIMES.lease).await.epoch, 3, "released, not expired");
    println!("after a release: {:?}", drained.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
async fn the_default_timings_hand_over_in_1_s_and_shorter_ones_wait_for_the_holder_s() {
    let server = Server::get();
    let _up = UP.read().await;
    let objects = server.namespace("mixed").await;
    let start = async |node, times| candidate_who((true, times), server, server.port, &objects, node, 0).await;
    let mut one = start("a", KUBERNETES_TIMES).await;
    let first = one.leads(0, Duration::from_secs(10)).await;
    let mut two = start("b", KUBERNETES_TIMES).await;
    one.control.advance(Phase::Lead);
    tokio::time::sleep(Duration::from_secs(2)).await;
    one.control.advance(Phase::Draining);
    let drained = Instant::now();
    let second = two.leads(first.epoch, Duration::from_secs(1)).await;
    println!("after a release: {:?}", drained.elapsed());

    let mut three = start("c", QUICK).await;
    two.task.abort();
    let killed = Instant::now();
    three.leads(second.epoch, Duration::from_secs(15)).await;
    println!("after a kill: {:?}", killed.elapsed());
    assert!(!second.holds(), "never two at once");
}
