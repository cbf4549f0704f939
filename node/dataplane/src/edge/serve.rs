//! Serves one client connection: the PROXY protocol header and TLS where configured, then the listener's protocol.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use http::{Response, request};
use meshgate_core::sanitize;
use meshgate_core::snapshot::{GatewayAddress, Kind, Parameters, Protocol};
use meshgate_http::h1::{self, Closing, Interim, Socket};
use meshgate_http::relay::{self, SmallWrites};
use meshgate_runtime::future::boxed;
use meshgate_runtime::memory::sockets;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::bound::{Accepted, BoundSocket, PodEntrance, original_destination};
use super::first_byte::{close_grace_elapsed, first_byte_timeout};
use super::handshake::{TlsConnection, accept_tls};
use super::pod_share::{allows_pauses, head_timeout};
use super::sniff::sniff;
use super::streams::{limit_reached, record_stall};
use super::worker::Worker;
use super::{http2, layer4, proxy_protocol};
use crate::proxy::metrics::ClientLimit;
use crate::proxy::{Caller, ClientBody, ConnectionInfo, ResponseBody, handle, refuse, refuse_input, short};

/// Serves the connection of a client that is no enrolled pod, until it ends.
pub(super) fn serve(worker: Arc<Worker>, accepted: Accepted) -> impl Future<Output = ()> {
    serve_from(worker, accepted, None)
}

/// Serves a connection until it ends. An enrolled `pod` is bounded by its share, in place of the limits for the internet.
pub(super) async fn serve_from(worker: Arc<Worker>, accepted: Accepted, pod: Option<Arc<PodEntrance>>) {
    let Accepted { stream, client, bound, open } = accepted;
    let Ok(mut stream) = prepare(stream) else { return };
    let (client, dialled) = match addresses(&worker, &bound, client, &mut stream).await {
        Ok(ends) => ends,
        Err(error) => return tracing::debug!(%client, %error, "cannot read the PROXY protocol header"),
    };
    let mut info = connection_info(&worker, &bound, (client, dialled));
    if pod.is_some() {
        info.header_timeout = head_timeout(&info.gateway, info.header_timeout);
        info.idle_timeout = head_timeout(&info.gateway, info.idle_timeout);
    }
    let ended = match bound.protocol {
        // Each branch is boxed, so that a connection holds only the memory that its protocol needs.
        Protocol::Http => boxed(|| plain(&worker, &bound.closing, Arc::new(info), pod, stream)).await,
        Protocol::Https if layer4::relays_some_names(&worker, &bound) => {
            boxed(|| layer4::tls(&worker, &bound, info, stream)).await
        }
        Protocol::Https => match boxed(|| accept_tls(&worker, &mut info, stream)).await {
            Ok(stream) => boxed(|| tls(&worker, &bound.closing, Arc::new(info), stream)).await,
            Err(error) => Err(error),
        },
        Protocol::Tls | Protocol::TlsPassthrough => boxed(|| layer4::tls(&worker, &bound, info, stream)).await,
        Protocol::Tcp => boxed(|| layer4::tcp(&worker, &bound, (client, dialled), stream)).await,
        // UDP listeners have no connections.
        Protocol::Udp => Ok(()),
    };
    if let Err(error) = ended {
        tracing::debug!(%client, %error, "client connection ended");
    }
    drop(open);
}

/// Returns the client's address and the address that it dialled, from the socket or the PROXY protocol header.
async fn addresses(
    worker: &Worker,
    bound: &BoundSocket,
    client: SocketAddr,
    stream: &mut TcpStream,
) -> io::Result<(SocketAddr, SocketAddr)> {
    // Captured connections come from pods, never from a load balancer.
    if bound.gateway.kind == Kind::Frontend {
        return Ok((client, bound.dialled()));
    }
    let (expected, optional, timeout, behind_service) = {
        let table = worker.local.table();
        let parameters = table.parameters(&bound.gateway);
        let own = parameters.and_then(|parameters| parameters.proxy_protocol.as_ref());
        let from = own.map_or(&worker.config.proxy_protocol_from, |own| &own.from);
        let of_port = parameters.and_then(|parameters| parameters.traffic.as_ref()?.port(bound.port));
        (
            of_port.map_or_else(|| from.iter().any(|range| range.contains(client.ip())), |it| it.reads_proxy_header),
            // A client of a TCP listener may wait for the server to speak, so the header's absence cannot be seen.
            own.is_some_and(|own| own.optional) && bound.protocol != Protocol::Tcp,
            parameters.and_then(|parameters| parameters.header_timeout).unwrap_or(worker.config.header_timeout),
            matches!(table.gateway_address(&bound.gateway), Some(GatewayAddress::Node(_))),
        )
    };
    if expected {
        let limit = worker.local.timer.at(Instant::now() + timeout);
        let header = async {
            let absent = optional && !proxy_protocol::is_next(stream).await?;
            if absent { Ok(None) } else { proxy_protocol::read(stream).await }
        };
        let said = tokio::select! {
            biased;
            said = Box::pin(header) => said?,
            () = limit => {
                limit_reached(worker, ClientLimit::FirstBytesTimeout, client);
                return Err(io::ErrorKind::TimedOut.into());
            }
        };
        if let Some(ends) = said {
            return Ok(ends);
        }
    }
    // kube-proxy has replaced the address of the Gateway's Service with the node's.
    let original = behind_service.then(|| original_destination(stream, bound.address)).flatten();
    Ok((client, original.map_or(bound.dialled(), |original| SocketAddr::new(original.ip(), bound.port))))
}

/// Registers an accepted connection with this thread's runtime.
pub(super) fn prepare(stream: std::net::TcpStream) -> io::Result<TcpStream> {
    let stream = TcpStream::from_std(stream)?;
    let _ = stream.set_nodelay(true);
    sockets::bound_accepted(&stream);
    Ok(stream)
}

/// Describes a new connection. The Gateway's current connection parameters apply for the connection's whole life.
pub(super) fn connection_info(
    worker: &Worker,
    bound: &BoundSocket,
    (client, dialled): (SocketAddr, SocketAddr),
) -> ConnectionInfo {
    let table = worker.local.table();
    let none = Parameters::default();
    let parameters = table.parameters(&bound.gateway).unwrap_or(&none);
    let trusted = worker.config.trusts(parameters.trusted_proxies.as_ref(), client.ip());
    let traffic = parameters.traffic.as_deref();
    // ingress-nginx reports the port of a PROXY protocol header.
    let is_reported = dialled.port() != bound.port && dialled.port() != 0 && table.replaces_nginx(&bound.gateway);
    let mut canonical = sanitize::Connection::new(client.ip(), if is_reported { dialled.port() } else { bound.port });
    canonical.tls = bound.protocol.is_tls();
    if !canonical.tls && table.is_tls_offloaded(&bound.gateway, bound.port, dialled.port()) {
        canonical.set_tls_offloaded();
    }
    if bound.gateway.is_implicit_frontend() {
        canonical.set_implicit();
    }
    canonical.trusted = trusted.is_some();
    canonical.underscores = worker.local.context().keep_underscores || traffic.is_some_and(|it| it.keep_underscores);
    canonical.generates_request_id = table.generates_request_id(&bound.gateway);
    canonical.hidden_dots = parameters.allow_hidden_dot_segments == Some(true);
    canonical.max_head = worker.local.context().max_header_bytes.max(traffic.map_or(0, |it| it.head_size));
    ConnectionInfo {
        gateway: bound.gateway.clone(),
        port: bound.port,
        tls: bound.protocol.is_tls(),
        client,
        dialled,
        caller: Caller::of(
            &worker.local,
            &bound.gateway,
            client.ip(),
            worker.config.node_addresses.contains(&client.ip()),
        ),
        sni: None,
        certificate: None,
        presented: None,
        forwarded_certificate: crate::proxy::ForwardedCertificate::new(parameters.forward_client_certificate),
        canonical,
        forwarding: trusted.as_ref().and_then(|_| traffic?.forwarding.clone()),
        trusted,
        header_timeout: parameters.header_timeout.unwrap_or(worker.config.header_timeout),
        idle_timeout: parameters.idle_timeout.unwrap_or(worker.config.idle_timeout),
        logged: parameters.access_log.unwrap_or(true),
        keep_case: parameters.preserve_header_case == Some(true) || bound.gateway.is_implicit_frontend(),
        tls_version: None,
        alternative: worker.config.alt_svc(bound).filter(|_| parameters.http3 != Some(false)),
        verdicts: Arc::default(),
        logins: Arc::default(),
    }
}

async fn plain(
    worker: &Arc<Worker>,
    closing: &Closing,
    info: Arc<ConnectionInfo>,
    pod: Option<Arc<PodEntrance>>,
    stream: TcpStream,
) -> io::Result<()> {
    let silence = first_byte_timeout(worker, &info);
    // Connection pools connect long before their first request, and do not retry it.
    let timeout = if pod.is_some() { relay::IDLE } else { silence.unwrap_or(info.header_timeout) };
    let deadline = worker.local.timer.at(Instant::now() + timeout);
    let (is_h2, stream) = tokio::select! {
        biased;
        sniffed = sniff(SmallWrites::new(stream)) => sniffed?,
        () = deadline => {
            limit_reached(worker, ClientLimit::FirstBytesTimeout, info.client);
            return Ok(());
        }
        () = close_grace_elapsed(worker, closing) => return Ok(()),
    };
    if is_h2 {
        boxed(|| http2::serve(worker, closing, info, pod, stream)).await
    } else {
        h1(worker, closing, info, pod.as_deref(), stream.inner, stream.prefix, silence).await
    }
}

/// Serves HTTP on a connection whose TLS handshake is complete.
pub(super) async fn tls<S: Socket>(
    worker: &Arc<Worker>,
    listener: &Closing,
    info: Arc<ConnectionInfo>,
    TlsConnection { stream, client }: TlsConnection<S>,
) -> io::Result<()> {
    let Some(client) = client else { return https(worker, listener, info, stream).await };
    // Boxed, so that connections without a client certificate do not hold this future's memory.
    Box::pin(async move {
        let connection = Closing::default();
        let follow_listener = async {
            listener.child_token().cancelled().await;
            connection.close();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            never = follow_listener => never,
            error = client.revoked(worker, &info, &connection) => Err(error),
            ended = https(worker, &connection, Arc::clone(&info), stream) => ended,
        }
    })
    .await
}

async fn https<S>(
    worker: &Arc<Worker>,
    closing: &Closing,
    info: Arc<ConnectionInfo>,
    stream: Box<TlsStream<S>>,
) -> io::Result<()>
where
    S: Socket,
{
    let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    if is_h2 {
        boxed(|| http2::serve(worker, closing, info, None, stream)).await
    } else {
        let silence = first_byte_timeout(worker, &info);
        h1(worker, closing, info, None, stream, BytesMut::new(), silence).await
    }
}

async fn h1<S>(
    worker: &Arc<Worker>,
    closing: &Closing,
    info: Arc<ConnectionInfo>,
    pod: Option<&PodEntrance>,
    stream: S,
    input: BytesMut,
    first_byte_timeout: Option<Duration>,
) -> io::Result<()>
where
    S: Socket,
{
    let interim = Interim::default();
    let settings = h1::Settings {
        timer: &worker.local.timer,
        header_timeout: info.header_timeout,
        idle_timeout: info.idle_timeout,
        last_words: worker.config.last_words,
        half_closed: worker.config.half_closed,
        max_head: worker.local.table().largest_head(&info.gateway, info.canonical.max_head),
        keep_case: info.keep_case,
        closing,
        interim: &interim,
    };
    let allows_pauses = allows_pauses(&info, pod);
    let (worker_handle, has_short_path) = (Arc::clone(worker), short::is_available(&info));
    let client = ProxyService {
        worker: worker_handle,
        info,
        interim: interim.clone(),
        allows_pauses,
        has_short_path,
        first_byte_timeout,
    };
    h1::serve(stream, input, settings, &client)
        .await
        .inspect_err(|error| record_stall(worker, error, client.info.client))
}

/// Passes a client's HTTP/1 requests to the proxy.
struct ProxyService {
    worker: Arc<Worker>,
    info: Arc<ConnectionInfo>,
    interim: Interim,
    allows_pauses: bool,
    has_short_path: bool,
    first_byte_timeout: Option<Duration>,
}

impl h1::Service for ProxyService {
    type Body = ResponseBody;

    fn call(&self, head: Box<request::Parts>, body: h1::Body) -> impl Future<Output = Response<ResponseBody>> + Send {
        handle(Arc::clone(&self.worker.local), Arc::clone(&self.info), head, ClientBody::H1(body), &self.interim)
    }

    fn indexes_heads(&self) -> Option<&sanitize::Connection> {
        self.has_short_path.then_some(&self.info.canonical)
    }

    fn call_indexed(&self, request: &h1::IndexedRequest) -> impl Future<Output = h1::Reply<ResponseBody>> + Send {
        short::serve(&self.worker.local, &self.info, request, &self.interim)
    }

    fn refuse(&self, refused: h1::Refused) -> Response<ResponseBody> {
        refuse(&self.worker.local, &self.info, refused)
    }

    fn refuse_input(&self, refused: h1::Refused, input: &[u8]) -> Response<ResponseBody> {
        refuse_input(&self.worker.local, &self.info, refused, input)
    }

    fn allows_many_fields(&self) -> bool {
        self.info.gateway.is_implicit_frontend()
    }

    fn allows_pauses(&self) -> bool {
        self.allows_pauses
    }

    fn first_byte_timeout(&self) -> Option<Duration> {
        self.first_byte_timeout
    }

    fn leaves(&self) -> bool {
        self.worker.leaving.load(Ordering::Relaxed)
    }
}
