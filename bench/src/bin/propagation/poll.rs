//! Polls one peer over one connection, from a dedicated thread, until its response shows the edit.
//!
//! It uses blocking sockets and `thread::sleep`, because tokio's timers have a resolution of one millisecond.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use tokio::sync::mpsc;

use crate::manifests::{PROBE_HOST, PROBE_PATH};

/// Timeout for connecting and for one request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for an edit to go live.
const GIVE_UP: Duration = Duration::from_secs(10);
/// Maximum size of a response.
const MAX_RESPONSE: usize = 8192;
/// Capacity of the channels to and from the thread.
const QUEUE: usize = 1;

/// The result of polling for one edit.
#[derive(Clone, Debug)]
pub struct PollResult {
    /// When the expected response arrived.
    pub at: Instant,
    /// Requests made.
    pub requests: u32,
    /// Errors on the way: no response, not a redirect, or an older counter than before.
    pub faults: Vec<String>,
    /// Whether polling timed out.
    pub gave_up: bool,
}

/// A thread that polls one peer.
#[derive(Debug)]
pub struct Poller {
    orders: SyncSender<u64>,
    seen: mpsc::Receiver<PollResult>,
}

impl Poller {
    /// Starts the thread; it ends when this is dropped.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(address: SocketAddr, pause: Duration) -> anyhow::Result<Self> {
        let (orders, inbox) = sync_channel(QUEUE);
        let (outbox, seen) = mpsc::channel(QUEUE);
        let client = Client { address, connection: None, last: 0 };
        let name = format!("poll {address}");
        std::thread::Builder::new().name(name).spawn(move || run(client, pause, &inbox, &outbox))?;
        Ok(Poller { orders, seen })
    }

    /// Starts polling until the response carries `counter`.
    ///
    /// # Errors
    /// The thread is gone.
    pub fn order(&self, counter: u64) -> anyhow::Result<()> {
        self.orders.send(counter).context("a polling thread ended")
    }

    /// Waits for the result.
    ///
    /// # Errors
    /// The thread is gone.
    pub async fn seen(&mut self) -> anyhow::Result<PollResult> {
        self.seen.recv().await.context("a polling thread ended")
    }
}

fn run(mut client: Client, pause: Duration, orders: &Receiver<u64>, seen: &mpsc::Sender<PollResult>) {
    while let Ok(counter) = orders.recv() {
        if seen.blocking_send(client.follow(counter, pause)).is_err() {
            return;
        }
    }
}

/// One keep-alive connection.
#[derive(Debug)]
struct Client {
    address: SocketAddr,
    connection: Option<TcpStream>,
    last: u64,
}

impl Client {
    fn follow(&mut self, counter: u64, pause: Duration) -> PollResult {
        let begun = Instant::now();
        let mut seen = PollResult { at: begun, requests: 0, faults: Vec::new(), gave_up: false };
        loop {
            let answer = self.ask();
            seen.at = Instant::now();
            seen.requests += 1;
            match answer {
                Ok(value) if value < self.last || value > counter => {
                    seen.faults.push(format!("{}: {value} after {}", self.address, self.last));
                }
                Ok(value) => self.last = value,
                Err(error) => {
                    self.connection = None;
                    seen.faults.push(format!("{}: {error:#}", self.address));
                }
            }
            seen.gave_up = self.last != counter && begun.elapsed() > GIVE_UP;
            if self.last == counter || seen.gave_up {
                return seen;
            }
            std::thread::sleep(pause);
        }
    }

    /// Sends one request and returns the counter in the response.
    fn ask(&mut self) -> anyhow::Result<u64> {
        let stream = match &mut self.connection {
            Some(stream) => stream,
            empty => {
                let stream = TcpStream::connect_timeout(&self.address, TIMEOUT).context("cannot connect")?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(TIMEOUT))?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                empty.insert(stream)
            }
        };
        let request = format!("GET / HTTP/1.1\r\nHost: {PROBE_HOST}\r\n\r\n");
        stream.write_all(request.as_bytes()).context("cannot send")?;
        let (mut buffer, mut filled) = ([0; MAX_RESPONSE], 0);
        loop {
            ensure!(filled < MAX_RESPONSE, "the response exceeds {MAX_RESPONSE} bytes");
            let read = stream.read(&mut buffer[filled..]).context("cannot read the response")?;
            ensure!(read > 0, "the connection was closed");
            filled += read;
            if let Some(counter) = parse(&buffer[..filled])? {
                return Ok(counter);
            }
        }
    }
}

/// Parses the counter from a response. Returns `None` while the response is incomplete.
fn parse(bytes: &[u8]) -> anyhow::Result<Option<u64>> {
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else { return Ok(None) };
    let head = std::str::from_utf8(&bytes[..end]).context("the response head is not UTF-8")?;
    let mut lines = head.split("\r\n");
    let status = lines.next().unwrap_or_default();
    let (mut location, mut length) = (None, 0);
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        match name.to_ascii_lowercase().as_str() {
            "location" => location = Some(value.trim()),
            "content-length" => length = value.trim().parse().context("invalid Content-Length")?,
            "transfer-encoding" => bail!("unexpected chunked response"),
            _ => {}
        }
    }
    if bytes.len() < end + 4 + length {
        return Ok(None);
    }
    let counter = location.and_then(|location| location.rsplit_once(PROBE_PATH)?.1.parse().ok());
    Ok(Some(counter.with_context(|| format!("not the expected redirect: {status}"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_is_read_from_whole_answers_only() {
        let whole = "HTTP/1.1 302 Found\r\nLocation: http://probe.example:8080/v/42\r\ncontent-length: 2\r\n\r\nhi";
        assert_eq!(parse(whole.as_bytes()).unwrap(), Some(42));
        for end in 0..whole.len() {
            assert_eq!(parse(&whole.as_bytes()[..end]).unwrap(), None);
        }
        let error = parse(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").unwrap_err();
        assert!(error.to_string().contains("404"), "{error}");
    }
}
