//! A test pod: a listener that passes each connection to a function.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

/// Serves until it is dropped.
pub struct Serving {
    pub address: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Serves each connection to an address of its own by `serve`.
pub async fn serving<F>(mut serve: impl FnMut(TcpStream) -> F + Send + 'static) -> Serving
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut open = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // With Nagle's algorithm, the second write of a response waits 40 ms for a delayed ACK.
            stream.set_nodelay(true).unwrap();
            open.spawn(serve(stream));
        }
    });
    Serving { address, task }
}
