//! Test support: a proxy in front of the API server that injects delays and outages.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

pub struct Proxy {
    pub port: u16,
    delay_ms: Arc<AtomicU64>,
    cut: watch::Sender<u64>,
}

impl Proxy {
    pub async fn to(port: u16) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap().port();
        let (delay_ms, (cut, cuts)) = (Arc::new(AtomicU64::new(0)), watch::channel(0));
        let delays = Arc::clone(&delay_ms);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (delay, mut cut) = (Arc::clone(&delays), cuts.clone());
                cut.mark_unchanged();
                tokio::spawn(async move {
                    let Ok(server) = TcpStream::connect(("127.0.0.1", port)).await else { return };
                    let ((client_in, client_out), (server_in, server_out)) = (client.into_split(), server.into_split());
                    tokio::select! {
                        () = copy(client_in, server_out, Arc::default()) => {}
                        () = copy(server_in, client_out, delay) => {}
                        _ = cut.changed() => {}
                    }
                });
            }
        });
        Proxy { port: own, delay_ms, cut }
    }

    /// From now on every answer takes this much longer.
    pub fn delay(&self, delay: Duration) {
        self.delay_ms.store(u64::try_from(delay.as_millis()).unwrap(), Ordering::Relaxed);
    }

    /// Ends all connections.
    pub fn cut(&self) {
        self.cut.send_modify(|count| *count += 1);
    }
}

async fn copy(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    delay_ms: Arc<AtomicU64>,
) {
    // Each piece is delayed from its own arrival, so that an answer in several pieces takes no longer than one.
    let (pieces, mut due) = mpsc::channel(64);
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            let at = Instant::now() + Duration::from_millis(delay_ms.load(Ordering::Relaxed));
            if pieces.send((at, buffer[..count].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((at, piece)) = due.recv().await {
            sleep_until(at).await;
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
