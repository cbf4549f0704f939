//! A small HTTP client with a timeout, which opens one connection for each request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode, Version, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::echo::Echo;
use super::via::Via;

/// The timeout from connecting to the last byte of the body.
const TIMEOUT: Duration = Duration::from_secs(6);
/// The longest body that is read.
const MAX_BODY: usize = 1 << 20;

/// How a request reaches its address.
#[derive(Clone, Debug, Default)]
pub(crate) enum Transport {
    /// HTTP/1.1 without TLS.
    #[default]
    Plain,
    /// TLS with the host as server name; ALPN offers what the configuration lists.
    Tls(Arc<ClientConfig>),
}

/// A request to send.
#[derive(Clone, Debug)]
pub(crate) struct ProbeRequest {
    /// Where to connect.
    pub address: SocketAddr,
    /// `Host`, and the server name in TLS.
    pub host: String,
    /// Path and query.
    pub path: String,
    /// Further headers.
    pub headers: Vec<(String, String)>,
    /// Plain text or TLS.
    pub transport: Transport,
}

impl ProbeRequest {
    /// A plain GET.
    pub(crate) fn get(address: SocketAddr, host: &str, path: &str) -> Self {
        ProbeRequest {
            address,
            host: host.to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            transport: Transport::Plain,
        }
    }

    /// With one more header.
    #[must_use]
    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Over TLS.
    #[must_use]
    pub(crate) fn tls(mut self, config: Arc<ClientConfig>) -> Self {
        self.transport = Transport::Tls(config);
        self
    }

    /// The URL for display: `shop.example/cart` or `https://shop.example/cart`.
    pub(crate) fn url(&self) -> String {
        let scheme = if matches!(self.transport, Transport::Tls(_)) { "https://" } else { "" };
        format!("{scheme}{}{}", self.host, self.path)
    }

    /// Sends the request and reads the whole response.
    ///
    /// # Errors
    /// The connection fails, the certificate is invalid, or the request times out.
    pub(crate) async fn send(&self) -> anyhow::Result<ProbeResponse> {
        let start = Instant::now();
        let work = self.exchange();
        let mut answer = tokio::time::timeout(TIMEOUT, work)
            .await
            .with_context(|| format!("no response within {} s", TIMEOUT.as_secs()))??;
        answer.took = start.elapsed();
        Ok(answer)
    }

    async fn exchange(&self) -> anyhow::Result<ProbeResponse> {
        let stream =
            TcpStream::connect(self.address).await.with_context(|| format!("cannot connect to {}", self.address))?;
        // An error here only costs latency.
        let _ = stream.set_nodelay(true);
        match &self.transport {
            Transport::Plain => self.http1(stream).await,
            Transport::Tls(config) => {
                let name =
                    ServerName::try_from(self.host.clone()).context("the host is not a valid TLS server name")?;
                let connector = tokio_rustls::TlsConnector::from(Arc::clone(config));
                let stream = connector.connect(name, stream).await.context("TLS handshake")?;
                if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
                    self.http2(stream).await
                } else {
                    self.http1(stream).await
                }
            }
        }
    }

    async fn http1(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> anyhow::Result<ProbeResponse> {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let request = self.request(&self.path, Some(&self.host))?;
        let exchange = async move { read(sender.send_request(request).await?).await };
        drive(connection, exchange).await
    }

    async fn http2(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> anyhow::Result<ProbeResponse> {
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        let request = self.request(&format!("https://{}{}", self.host, self.path), None)?;
        let exchange = async move { read(sender.send_request(request).await?).await };
        drive(connection, exchange).await
    }

    fn request(&self, uri: &str, host: Option<&str>) -> anyhow::Result<Request<Empty<Bytes>>> {
        let mut request = Request::builder().method(Method::GET).uri(uri);
        if let Some(host) = host {
            request = request.header(header::HOST, host);
        }
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        Ok(request.body(Empty::new())?)
    }
}

/// Drives the connection until the exchange is complete, so that no task outlives the request.
async fn drive<E: std::error::Error + Send + Sync + 'static>(
    connection: impl Future<Output = Result<(), E>>,
    exchange: impl Future<Output = anyhow::Result<ProbeResponse>>,
) -> anyhow::Result<ProbeResponse> {
    tokio::pin!(connection, exchange);
    tokio::select! {
        biased;
        answer = &mut exchange => answer,
        // The connection may close just before its response is read.
        ended = &mut connection => match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(error),
            Err(_) => match ended {
                Err(error) => Err(error.into()),
                Ok(()) => bail!("the connection was closed without a response"),
            },
        },
    }
}

async fn read(response: http::Response<hyper::body::Incoming>) -> anyhow::Result<ProbeResponse> {
    let (head, body) = response.into_parts();
    let body = match Limited::new(body, MAX_BODY).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => bail!("cannot read the body: {error}"),
    };
    Ok(ProbeResponse { status: head.status, version: head.version, headers: head.headers, body, took: Duration::ZERO })
}

/// A complete response.
#[derive(Clone, Debug)]
pub(crate) struct ProbeResponse {
    /// Status.
    pub status: StatusCode,
    /// The HTTP version.
    pub version: Version,
    /// Headers.
    pub headers: HeaderMap,
    /// Body.
    pub body: Bytes,
    /// The time from connecting to the last byte.
    pub took: Duration,
}

impl ProbeResponse {
    /// A header as text; empty when absent.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The parsed `x-meshgate-via` header, or `None` if it is missing or invalid.
    pub(crate) fn via(&self) -> Option<Via> {
        self.header("x-meshgate-via").parse().ok()
    }

    /// Parses the body as the report of an echo backend.
    ///
    /// # Errors
    /// The status is not 200, or the body is not from an echo backend.
    pub(crate) fn echo(&self) -> anyhow::Result<Echo> {
        ensure!(self.status == StatusCode::OK, "got status {}: {}", self.status, self.excerpt());
        serde_json::from_slice(&self.body)
            .with_context(|| format!("not a response of an echo backend: {}", self.excerpt()))
    }

    /// The body's first line, shortened.
    pub(crate) fn excerpt(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        text.lines().next().unwrap_or_default().chars().take(120).collect()
    }
}

/// A TLS configuration that trusts one certificate and offers these protocols.
///
/// # Errors
/// The certificate cannot be used as a trust anchor.
pub(crate) fn trusting(certificate: &CertificateDer<'static>, alpn: &[&[u8]]) -> anyhow::Result<Arc<ClientConfig>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    Ok(Arc::new(config))
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
