//! Processes of one node, as tasks that share a folder.

use std::future::{pending, poll_fn, ready};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::time::Duration;

use meshgate_testkit::poll::eventually;
use tokio::task::JoinHandle;

use super::Handover;
use super::message::Message;
use crate::drain::{self, DrainControl, Phase};
use crate::link::Link;

async fn start(folder: &Path, is_ready: bool) -> (Handover, DrainControl, JoinHandle<()>) {
    let (handover, coordinator) = Handover::join(folder, 7).await.unwrap();
    let (control, drain) = drain::channel();
    let waiting = async move { if is_ready { ready(()).await } else { pending().await } };
    (handover, control, tokio::spawn(coordinator.run(waiting, drain)))
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.unwrap()
}

fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

#[tokio::test]
async fn a_process_inherits_sockets_and_stays_passive_until_it_is_ready() {
    let folder = tempfile::tempdir().unwrap();
    let (old, _control, _running) = start(folder.path(), false).await;
    let (listener, _offer) = old.socket(any_port(), TcpListener::bind).unwrap();
    let address = listener.local_addr().unwrap();
    let (new, _control, _running) = start(folder.path(), false).await;
    assert_eq!((old.generation(), new.generation()), (Some(7), Some(8)));
    assert!(!new.has_inherited::<UdpSocket>(address));
    assert_eq!(new.socket(address, TcpListener::bind).unwrap().0.local_addr().unwrap(), address);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(old.is_active() && !new.is_active());
}

#[tokio::test]
async fn the_role_returns_when_the_successor_exits_or_shuts_down() {
    let folder = tempfile::tempdir().unwrap();
    let (old, _control, _running) = start(folder.path(), true).await;
    let (new, _control, running) = start(folder.path(), true).await;
    soon(new.active()).await;
    assert!(!old.is_active());
    running.abort();
    soon(old.active()).await;

    let (new, control, _running) = start(folder.path(), true).await;
    soon(new.active()).await;
    control.advance(Phase::Lead);
    soon(old.active()).await;
    assert!(!new.is_active());
}

#[tokio::test]
async fn an_abandoned_link_does_not_replace_the_one_that_followed_it() {
    let folder = tempfile::tempdir().unwrap();
    let (old, _control, _running) = start(folder.path(), true).await;
    // A busy process can read the hello of an attempt that has timed out after that of the next attempt.
    let abandoned = Link::connect(&folder.path().join("7.sock")).unwrap();
    let (new, _control, _running) = start(folder.path(), false).await;
    let hello = Message::Hello { generation: new.generation().unwrap(), version: 0 };
    abandoned.send(&hello.encode(), &[]).await.unwrap();
    drop(abandoned);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(old.0.unwrap().links().len(), 1);
}

#[tokio::test]
async fn datagrams_reach_the_process_that_claims_their_flow_until_it_ends() {
    let folder = tempfile::tempdir().unwrap();
    let (local, client) = ("127.0.0.1:53".parse().unwrap(), "127.0.0.2:1000".parse().unwrap());
    let (first, _control, _running) = start(folder.path(), true).await;
    let inbox = first.datagrams(local).unwrap();
    let claim = inbox.claim(client);
    let (second, _control, _running) = start(folder.path(), true).await;
    soon(second.active()).await;
    let (third, _control, _running) = start(folder.path(), true).await;
    soon(third.active()).await;

    let reader = third.datagrams(local).unwrap();
    assert!(!reader.forward_claimed(any_port(), b"another client"));
    assert!(!reader.forward_to(200, client, b"no such process"));
    assert!(reader.forward_claimed(client, b"by address"));
    assert!(reader.forward_to(7, client, b"by generation"));
    for expected in [&b"by address"[..], b"by generation"] {
        let forwarded = soon(poll_fn(|cx| inbox.poll_forwarded(cx))).await;
        assert_eq!((forwarded.client, &forwarded.payload[..]), (client, expected));
    }
    drop(claim);
    eventually("the claim ends", || !reader.forward_claimed(client, b"")).await;
}

#[tokio::test]
async fn a_process_that_is_not_ready_takes_over_only_from_one_that_has_stopped_accepting() {
    let folder = tempfile::tempdir().unwrap();
    let (old, control, _running) = start(folder.path(), true).await;
    old.set_version(2);
    let (new, _control, running) = start(folder.path(), false).await;
    assert!(new.is_behind() && !old.is_behind());
    new.set_version(2);
    assert!(!new.is_behind());
    control.advance(Phase::Lead);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(old.is_active());
    control.advance(Phase::Draining);
    soon(new.active()).await;
    running.abort();
    soon(old.active()).await;
}

#[tokio::test]
async fn a_socket_that_only_a_passive_process_has_is_inherited_on_a_later_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let (old, _control, _running) = start(folder.path(), true).await;
    let (socket, _offer) = old.socket(any_port(), UdpSocket::bind).unwrap();
    let address = socket.local_addr().unwrap();
    let (new, _control, _running) = start(folder.path(), true).await;
    soon(new.active()).await;
    new.close_unused();
    assert!(new.socket(address, UdpSocket::bind).is_err());
    eventually("the port is free", || new.socket(address, UdpSocket::bind).is_ok()).await;
}
