//! Serves connections on TCP listeners, and on ports where the SNI selects between HTTPS, TLS termination and TLS
//! passthrough.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use meshgate_core::client_hello::{HelloScan, MAX_HELLO, read};
use meshgate_core::snapshot::{Key, Protocol};
use meshgate_http::h1::Prefixed;
use meshgate_http::relay::ResetOnDrop;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use super::bound::BoundSocket;
use super::handshake::{accept_tls_prefixed, count_failure};
use super::serve;
use super::stats::count;
use super::worker::Worker;
use crate::proxy::{ConnectionInfo, Layer4Session, SessionInfo, SessionOrigin};

/// Relays a connection to a backend of its listener's route.
pub(super) async fn tcp(
    worker: &Arc<Worker>,
    bound: &BoundSocket,
    ends: (SocketAddr, SocketAddr),
    stream: TcpStream,
) -> io::Result<()> {
    let stream = ResetOnDrop::new(stream);
    let Some(session) = Layer4Session::begin(&worker.local, arrived(bound, ends, Protocol::Tcp, None)) else {
        return Err(io::Error::other("no backend for the connection"));
    };
    relay(worker, session, stream).await;
    Ok(())
}

async fn relay(worker: &Worker, mut session: Layer4Session, mut stream: ResetOnDrop) {
    session.make_movable(&worker.migration, SessionOrigin::Connection);
    if session.splice(&mut stream).await {
        stream.ended();
    }
}

/// Relays a captured connection that has no route to the Service that the client dialled.
pub(super) async fn unrouted(
    worker: &Arc<Worker>,
    (service, port): (Key, u16),
    (client, dialled): (SocketAddr, SocketAddr),
    stream: TcpStream,
) -> io::Result<()> {
    let (protocol, sni, tls_version) = (Protocol::Tcp, None, None);
    let arrived = SessionInfo { gateway: service, port, protocol, client, dialled, sni, tls_version };
    relay(worker, Layer4Session::unrouted(&worker.local, arrived), ResetOnDrop::new(stream)).await;
    Ok(())
}

/// Whether a TLS socket serves anything besides HTTPS, so that the SNI must be read before the handshake.
pub(super) fn relays_some_names(worker: &Worker, bound: &BoundSocket) -> bool {
    let table = worker.local.table();
    table.has_tls_listener(&bound.gateway, bound.port) || table.has_passthrough(&bound.gateway)
}

/// Serves a connection on a port where the SNI selects the listener, and with it the protocol.
pub(super) async fn tls(
    worker: &Arc<Worker>,
    bound: &BoundSocket,
    mut info: ConnectionInfo,
    stream: TcpStream,
) -> io::Result<()> {
    let mut stream = stream;
    let limit = worker.config.handshake_timeout;
    let (name, prefix) = match tokio::time::timeout(limit, hello(&mut stream)).await {
        Ok(Ok(hello)) => hello,
        Ok(Err(error)) => return Err(count_failure(worker, "protocol", error)),
        Err(_) => return Err(count_failure(worker, "timeout", io::ErrorKind::TimedOut.into())),
    };
    let table = worker.local.table();
    let is_moved = table.successor(&bound.gateway, bound.port, &name).is_some();
    let met = table.connection(&bound.gateway, bound.port, Some(&name)).filter(|_| !is_moved);
    // On a class's HTTPS port, the handshake rejects an unknown name with an alert.
    let of_socket = (!table.has_tls_listener(&bound.gateway, bound.port)).then_some(Protocol::Https);
    let Some(protocol) = met.map(|met| met.listener.protocol).or(of_socket) else {
        drop(table);
        return unknown(worker, &name);
    };
    drop(table);
    if protocol == Protocol::Https {
        let stream = Prefixed { prefix, inner: stream };
        let stream = Box::pin(accept_tls_prefixed(worker, &mut info, stream, None)).await?;
        return serve::tls(worker, &bound.closing, Arc::new(info), stream).await;
    }
    let arrived = arrived(bound, (info.client, info.dialled), protocol, Some(name.clone()));
    // Pick the backend before the handshake, so that the client sees a closed connection if there is none.
    let Some(mut session) = Layer4Session::begin(&worker.local, arrived) else { return unknown(worker, &name) };
    let mut stream = Prefixed { prefix, inner: ResetOnDrop::new(stream) };
    if protocol == Protocol::TlsPassthrough {
        session.make_movable(&worker.migration, SessionOrigin::Connection);
        if Box::pin(session.splice(&mut stream)).await {
            stream.inner.ended();
        }
        return Ok(());
    }
    let alpn = session.alpn_protocol();
    let mut stream = match Box::pin(accept_tls_prefixed(worker, &mut info, stream, alpn.as_deref())).await {
        Ok(connection) => connection.stream,
        Err(error) => {
            session.ends("handshake", meshgate_http::relay::RelayedBytes::default());
            return Err(error);
        }
    };
    session.speaks(info.tls_version);
    if Box::pin(session.splice(&mut stream)).await {
        stream.get_mut().0.get_mut().inner.ended();
    }
    Ok(())
}

/// Counts an SNI that has no route. The connection is closed without a TLS alert, because clients that probe for a
/// route recognize a closed connection as a rejection.
fn unknown(worker: &Worker, name: &str) -> io::Result<()> {
    count(&worker.stats.handshakes_failed);
    worker.local.context().metrics.handshake_failed("unknown_sni");
    Err(io::Error::other(format!("no route for the server name {name:?}")))
}

pub(super) fn arrived(
    bound: &BoundSocket,
    ends: (SocketAddr, SocketAddr),
    protocol: Protocol,
    sni: Option<String>,
) -> SessionInfo {
    let (client, dialled) = ends;
    SessionInfo { gateway: bound.gateway.clone(), port: bound.port, protocol, client, dialled, sni, tls_version: None }
}

/// Reads the ClientHello as far as the SNI. Returns the name and all bytes read.
async fn hello<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<(String, BytesMut)> {
    let mut bytes = BytesMut::new();
    loop {
        match read(&bytes) {
            HelloScan::Name(name) => return Ok((name, bytes)),
            HelloScan::Not => {
                return Err(io::Error::other("not a TLS ClientHello, or too large before the server name"));
            }
            HelloScan::More(need) => {
                while bytes.len() < need {
                    // Read little more than needed, because everything in this buffer is copied once more.
                    let room = (need - bytes.len()).max(MAX_HELLO / 8);
                    bytes.reserve(room);
                    if stream.read_buf(&mut bytes).await? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
            }
        }
    }
}
