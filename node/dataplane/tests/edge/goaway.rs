//! HTTP/2 pods that send GOAWAY under load, as in a rollout or at a request limit. No request may fail, not even one
//! that is not idempotent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::Method;
use meshgate_core::snapshot::AppProtocol;
use meshgate_testkit::cpu::reserve_cores;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::paths::Way;
use crate::serving::{Serving, serving};

/// Requests that a connection serves.
const SERVED: usize = 25;

/// Clients at a time, and requests of each.
const LOAD: (usize, usize) = (16, 50);

/// How a pod says that it ends a connection.
#[derive(Clone, Copy, Debug)]
enum Farewell {
    /// Which request was the last one: none that came behind it was looked at.
    AtOnce,
    /// First that it will say so, and then does (RFC 9113 6.8).
    Announced,
}

/// A pod that speaks just enough HTTP/2: answers each request with 200. Counts connections.
async fn start_pod(farewell: Farewell) -> (Serving, Arc<AtomicUsize>) {
    let connections: Arc<AtomicUsize> = Arc::default();
    let count = Arc::clone(&connections);
    let pod = serving(move |stream| {
        count.fetch_add(1, Ordering::SeqCst);
        serve(stream, farewell)
    });
    (pod.await, connections)
}

/// A frame (RFC 9113 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn goaway(last: u32) -> Vec<u8> {
    frame(7, 0, 0, &[last.to_be_bytes(), [0; 4]].concat())
}

async fn serve(mut stream: TcpStream, farewell: Farewell) -> std::io::Result<()> {
    const ACK: u8 = 1;
    stream.read_exact(&mut [0; 24]).await?;
    stream.write_all(&frame(4, 0, 0, &[])).await?;
    let (mut served, mut newest, mut last) = (0, 0, None);
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let id = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
        let mut payload = vec![0; length as usize];
        stream.read_exact(&mut payload).await?;
        match (head[3], head[4] & ACK) {
            (1, _) if last.is_none_or(|last| id <= last) => {
                (served, newest) = (served + 1, id);
                // `:status: 200`, and the end of both head and answer.
                let mut answer = frame(1, 5, id, &[0x88]);
                if served == SERVED {
                    match farewell {
                        Farewell::AtOnce => {
                            last = Some(id);
                            answer.extend(goaway(id));
                        }
                        Farewell::Announced => {
                            answer.extend(goaway(u32::MAX >> 1));
                            answer.extend(frame(6, 0, 0, b"farewell"));
                        }
                    }
                }
                stream.write_all(&answer).await?;
            }
            (4, 0) => stream.write_all(&frame(4, ACK, 0, &[])).await?,
            (6, 0) => stream.write_all(&frame(6, ACK, 0, &payload)).await?,
            // The client has read what was announced; what it sent before that was served.
            (6, _) if payload == b"farewell" => {
                last = Some(newest);
                stream.write_all(&goaway(newest)).await?;
            }
            _ => {}
        }
    }
}

#[tokio::test]
async fn no_request_fails_when_a_pod_ends_its_connections() {
    let _cores = reserve_cores(2);
    for farewell in [Farewell::AtOnce, Farewell::Announced] {
        let (pod, connections) = start_pod(farewell).await;
        for way in Way::all(pod.address, AppProtocol::H2c).await {
            let before = connections.load(Ordering::SeqCst);
            let clients = (0..LOAD.0).map(|_| async {
                let mut client = Client::h1(way.address).await;
                for _ in 0..LOAD.1 {
                    let answer = client.send(Method::POST, "http://s/x", &[], "body".into()).await.unwrap();
                    assert_eq!(answer.status, 200, "{farewell:?}, {}: {}", way.name, answer.text());
                }
            });
            futures_util::future::join_all(clients).await;
            let made = connections.load(Ordering::SeqCst) - before;
            assert!(made >= LOAD.0 * LOAD.1 / SERVED / 4, "{made} connections");
            way.end().await;
        }
    }
}
