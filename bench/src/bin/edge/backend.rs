//! The backend: responds to every request with a body of fixed size. It looks only at the start of the path and for the
//! end of the head. It shares its thread with the load generator.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context;
use meshgate_bench::process::pin;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

/// Path prefix that selects the large response.
pub const LARGE_PATH: &str = "/10k";
/// Body sizes of the two responses.
const SMALL: usize = 128;
const LARGE: usize = 10 * 1024;
/// Maximum size of a request head.
const MAX_HEAD: usize = 8192;

/// The running backend.
#[derive(Clone, Debug)]
pub struct Backend {
    /// The listening address.
    pub address: SocketAddr,
    /// The backend's runtime. The load generator runs on it too, because two threads on one core would cost more.
    pub runtime: Handle,
    accepted: Arc<AtomicU64>,
}

impl Backend {
    /// Connections accepted so far.
    pub fn connections(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }
}

/// Starts the backend on `core`. It runs until the process exits.
///
/// # Errors
/// The socket or the thread cannot be created.
pub fn start(core: usize) -> anyhow::Result<Backend> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").context("no port for the backend")?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let accepted = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&accepted);
    let run = move || -> anyhow::Result<()> {
        pin(&[core])?;
        runtime.block_on(accept(listener, &counted))
    };
    let reported = move || run().unwrap_or_else(|error| eprintln!("bench/run: the backend stopped: {error:#}"));
    std::thread::Builder::new().name("backend".into()).spawn(reported)?;
    Ok(Backend { address, runtime: handle, accepted })
}

async fn accept(listener: std::net::TcpListener, accepted: &AtomicU64) -> anyhow::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    let answer = |length| {
        let mut answer = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\r\n");
        answer.extend(std::iter::repeat_n('x', length));
        answer.into_bytes()
    };
    let answers = Arc::new([answer(SMALL), answer(LARGE)]);
    loop {
        let (stream, _) = listener.accept().await?;
        accepted.fetch_add(1, Ordering::Relaxed);
        stream.set_nodelay(true)?;
        // The task ends with its connection; errors are ignored.
        tokio::spawn(serve(stream, Arc::clone(&answers)));
    }
}

/// Serves bodiless requests until the client closes the connection or a head exceeds the buffer.
async fn serve(mut stream: TcpStream, answers: Arc<[Vec<u8>; 2]>) -> std::io::Result<()> {
    let (mut buffer, mut filled) = ([0; MAX_HEAD], 0);
    let [small, large] = &*answers;
    while filled < buffer.len() {
        let read = stream.read(&mut buffer[filled..]).await?;
        if read == 0 {
            break;
        }
        filled += read;
        let head = &buffer[..filled];
        if head.ends_with(b"\r\n\r\n") {
            let is_large = head.get(4..).is_some_and(|path| path.starts_with(LARGE_PATH.as_bytes()));
            stream.write_all(if is_large { large } else { small }).await?;
            filled = 0;
        }
    }
    Ok(())
}
