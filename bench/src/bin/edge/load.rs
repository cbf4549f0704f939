//! The load generator: closed-loop clients that run on the backend's thread.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use meshgate_bench::certificate::HOST;
use meshgate_bench::random::Random;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use crate::scenario::{Generator, MANY_HOSTS, Workload};

/// Concurrent keep-alive connections.
const CONNECTIONS: u64 = 64;
/// Concurrent connections when each request opens its own.
const HANDSHAKES: u64 = 16;
/// Size of the read buffer, which must hold a whole response.
const BUFFER: usize = 16 * 1024;
/// Timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The requests to send, and their destination.
#[derive(Debug)]
pub struct Plan {
    address: SocketAddr,
    shape: Workload,
    requests: Vec<Vec<u8>>,
    config: Arc<ClientConfig>,
}

impl Plan {
    /// Builds all requests for a workload.
    ///
    /// # Errors
    /// The TLS client cannot be configured.
    pub fn new(address: SocketAddr, shape: Workload) -> anyhow::Result<Self> {
        let start = if shape.body > 128 { crate::backend::LARGE_PATH } else { "" };
        let end = if shape.generator == Generator::Handshakes { "\r\nConnection: close\r\n\r\n" } else { "\r\n\r\n" };
        let request = |path: &str, host: &str| {
            format!("GET {start}{path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: bench\r\nAccept: */*{end}").into_bytes()
        };
        let prefixed = |host: u32| ["/a/x", "/b/x"].map(|path| request(path, &host_name(host)));
        // Use as many distinct requests with few hosts as with many. Cache misses slow the load generator down, and a
        // proxy that waits for it more often spends more CPU per request.
        let requests = match shape.hosts {
            0 => vec![request("/", HOST)],
            hosts => (0..MANY_HOSTS).map(|number| number % hosts).flat_map(prefixed).collect(),
        };
        Ok(Plan { address, shape, requests, config: Arc::new(client_config()?) })
    }

    /// Sends one of the requests on a new connection, as a readiness probe.
    ///
    /// # Errors
    /// The connection fails, or the response is not the backend's.
    pub async fn probe(&self) -> anyhow::Result<()> {
        let asked = async {
            let mut stream = self.connect().await?;
            let request = self.requests.last().context("the plan has no requests")?;
            exchange(&mut stream, request, &mut [0; BUFFER], self.shape.body).await
        };
        tokio::time::timeout(TIMEOUT, asked).await.context("the request timed out")?
    }

    async fn connect(&self) -> anyhow::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(self.address).await.context("cannot connect")?;
        stream.set_nodelay(true)?;
        if !self.shape.tls {
            return Ok(Box::new(stream));
        }
        let name = ServerName::try_from(HOST).context("invalid server name")?;
        let stream = TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await;
        Ok(Box::new(stream.context("the TLS handshake failed")?))
    }
}

/// A host of scenario `routes`.
pub fn host_name(index: u32) -> String {
    format!("h{index:05}.{HOST}")
}

/// A connection, with TLS or without.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Response and error counts of all clients.
#[derive(Debug, Default)]
struct LoadCounters {
    answers: AtomicU64,
    errors: AtomicU64,
    first_error: Mutex<Option<String>>,
}

/// A set of clients that can be paused and resumed. Dropping it stops them.
#[derive(Debug)]
pub struct Load {
    seen: Arc<LoadCounters>,
    may_ask: watch::Sender<bool>,
    _clients: JoinSet<()>,
}

impl Load {
    /// Spawns the clients on a runtime, paused.
    pub fn start(plan: &Arc<Plan>, on: &Handle) -> Self {
        let seen = Arc::new(LoadCounters::default());
        let count = if plan.shape.generator == Generator::Handshakes { HANDSHAKES } else { CONNECTIONS };
        let (may_ask, rests) = watch::channel(false);
        let mut clients = JoinSet::new();
        for client in 0..count {
            let (plan, seen, rests) = (Arc::clone(plan), Arc::clone(&seen), rests.clone());
            let followed = async move {
                if let Err(error) = follow(&plan, &seen, client, rests).await {
                    seen.report(&error);
                }
            };
            clients.spawn_on(followed, on);
        }
        Load { seen, may_ask, _clients: clients }
    }

    /// Resumes the clients, or pauses them after their current request.
    pub fn set_running(&self, ask: bool) {
        self.may_ask.send_replace(ask);
    }

    /// Responses received so far.
    pub fn responses(&self) -> u64 {
        self.seen.answers.load(Ordering::Relaxed)
    }

    /// Requests that failed so far, and why the first one did.
    pub fn errors(&self) -> (u64, String) {
        let first = self.seen.first_error.lock().map(|first| first.clone().unwrap_or_default()).unwrap_or_default();
        (self.seen.errors.load(Ordering::Relaxed), first)
    }
}

impl LoadCounters {
    fn report(&self, error: &anyhow::Error) {
        self.errors.fetch_add(1, Ordering::Relaxed);
        if let Ok(mut first) = self.first_error.lock() {
            first.get_or_insert(format!("{error:#}"));
        }
    }
}

/// Runs one client. It stops at its first error, since any error fails the benchmark.
async fn follow(plan: &Plan, seen: &LoadCounters, seed: u64, mut may_ask: watch::Receiver<bool>) -> anyhow::Result<()> {
    let mut random = Random::new(seed);
    let mut buffer = [0; BUFFER];
    let last = (plan.requests.len() - 1) as u64;
    let mut stream = plan.connect().await?;
    loop {
        // An error means that the load was dropped, which also aborts this task.
        let _ = may_ask.wait_for(|may| *may).await;
        let index = usize::try_from(random.between(0, last))?;
        exchange(&mut stream, &plan.requests[index], &mut buffer, plan.shape.body).await?;
        seen.answers.fetch_add(1, Ordering::Relaxed);
        if plan.shape.generator == Generator::Handshakes {
            stream = plan.connect().await?;
        }
    }
}

/// Sends one request. The response must be a 200 with a body of `body` bytes.
async fn exchange(stream: &mut Box<dyn Stream>, request: &[u8], buffer: &mut [u8], body: usize) -> anyhow::Result<()> {
    stream.write_all(request).await.context("cannot send")?;
    stream.flush().await.context("cannot send")?;
    let mut filled = 0;
    let mut expected = None;
    while expected.is_none_or(|expected| filled < expected) {
        ensure!(filled < buffer.len(), "the response exceeds {} bytes", buffer.len());
        let read = stream.read(&mut buffer[filled..]).await.context("cannot read the response")?;
        ensure!(read > 0, "the connection was closed");
        filled += read;
        if expected.is_none()
            && let Some(head) = buffer[..filled].windows(4).position(|window| window == b"\r\n\r\n")
        {
            check(&buffer[..head], body)?;
            expected = Some(head + 4 + body);
        }
    }
    ensure!(expected == Some(filled), "a response of {filled} bytes instead of {expected:?}");
    Ok(())
}

/// Checks the status and `Content-Length` of a response head.
fn check(head: &[u8], body: usize) -> anyhow::Result<()> {
    const LENGTH: &[u8] = b"content-length:";
    if !head.starts_with(b"HTTP/1.1 200 ") {
        bail!("not 200: {}", String::from_utf8_lossy(&head[..head.len().min(60)]));
    }
    let mut lines = head.split(|byte| *byte == b'\n');
    let named = |line: &&[u8]| line.len() > LENGTH.len() && line[..LENGTH.len()].eq_ignore_ascii_case(LENGTH);
    let length = lines.find(named).map(|line| line[LENGTH.len()..].trim_ascii());
    let length: Option<usize> = length.and_then(|length| std::str::from_utf8(length).ok()?.parse().ok());
    ensure!(length == Some(body), "a body of {length:?} bytes instead of {body}");
    Ok(())
}

/// TLS 1.3 with X25519, which all proxies offer. The certificate is not verified, to keep handshakes cheap for the
/// client.
fn client_config() -> anyhow::Result<ClientConfig> {
    let provider = CryptoProvider { kx_groups: vec![aws_lc_rs::kx_group::X25519], ..aws_lc_rs::default_provider() };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate)).with_no_client_auth();
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

/// Accepts any server certificate.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_checked() {
        let head = |text: &str| check(text.as_bytes(), 128).map_err(|error| error.to_string());
        assert_eq!(head("HTTP/1.1 200 OK\r\nServer: x\r\ncontent-LENGTH:  128"), Ok(()));
        assert!(head("HTTP/1.1 502 Bad\r\nContent-Length: 128").unwrap_err().contains("502"));
        assert!(head("HTTP/1.1 200 OK\r\nContent-Length: 12").is_err());
        assert!(head("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked").is_err());
    }
}
