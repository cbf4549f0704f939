//! Connections that are not HTTP: of TCP listeners, and of ports on which a server name chooses
//! between HTTPS, TLS that ends here, and TLS that ends at the pod.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use meshgate_core::client_hello::{Hello, MAX_HELLO, read};
use meshgate_core::snapshot::{Key, Protocol};
use meshgate_http::h1::Prefixed;
use meshgate_http::relay::Abrupt;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

use super::accept::Bound;
use super::serve;
use super::stats::count;
use super::tls::{failed, shake_hands_behind};
use super::worker::Worker;
use crate::proxy::{Arrived, ConnectionInfo, Session};

/// A connection whose bytes go to the route of its listener.
pub async fn tcp(
    worker: &Arc<Worker>,
    bound: &Bound,
    ends: (SocketAddr, SocketAddr),
    stream: TcpStream,
) -> io::Result<()> {
    let mut stream = Abrupt::new(stream);
    let Some(session) = Session::begin(&worker.local, arrived(bound, ends, Protocol::Tcp, None)) else {
        return Err(io::Error::other("no backend for the connection"));
    };
    if session.relay(&mut stream).await {
        stream.ended();
    }
    Ok(())
}

/// A captured connection that no route decides: it goes to the Service that it was meant for.
pub async fn unrouted(
    worker: &Arc<Worker>,
    (service, port): (Key, u16),
    (client, dialled): (SocketAddr, SocketAddr),
    stream: TcpStream,
) -> io::Result<()> {
    let mut stream = Abrupt::new(stream);
    let (protocol, sni, tls_version) = (Protocol::Tcp, None, None);
    let arrived = Arrived { gateway: service, port, protocol, client, dialled, sni, tls_version };
    if Session::unrouted(&worker.local, arrived).relay(&mut stream).await {
        stream.ended();
    }
    Ok(())
}

/// A connection to a port where the client's server name says what is spoken.
pub async fn tls(worker: &Arc<Worker>, bound: &Bound, mut info: ConnectionInfo, stream: TcpStream) -> io::Result<()> {
    let mut stream = stream;
    let limit = worker.config.handshake_timeout;
    let (name, prefix) = match tokio::time::timeout(limit, hello(&mut stream)).await {
        Ok(Ok(hello)) => hello,
        Ok(Err(error)) => return Err(failed(worker, "protocol", error)),
        Err(_) => return Err(failed(worker, "timeout", io::ErrorKind::TimedOut.into())),
    };
    let table = worker.local.table();
    let met = table.connection(&bound.gateway, bound.port, Some(&name));
    let Some(protocol) = met.map(|met| met.listener.protocol) else {
        drop(table);
        return unknown(worker, &name);
    };
    drop(table);
    if protocol == Protocol::Https {
        let stream = Prefixed { prefix, inner: stream };
        let stream = shake_hands_behind(worker, &mut info, stream).await?;
        return serve::tls(worker, &bound.closing, info, stream).await;
    }
    let arrived = arrived(bound, (info.client, info.dialled), protocol, Some(name.clone()));
    // Before the handshake: whose backend can't be had is told by a connection that ends.
    let Some(mut session) = Session::begin(&worker.local, arrived) else { return unknown(worker, &name) };
    let mut stream = Prefixed { prefix, inner: Abrupt::new(stream) };
    if protocol == Protocol::TlsPassthrough {
        if session.relay(&mut stream).await {
            stream.inner.ended();
        }
        return Ok(());
    }
    let mut stream = match shake_hands_behind(worker, &mut info, stream).await {
        Ok(stream) => stream,
        Err(error) => {
            session.ends("handshake", meshgate_http::relay::Moved::default());
            return Err(error);
        }
    };
    session.speaks(info.tls_version);
    if session.relay(&mut stream).await {
        stream.get_mut().0.inner.ended();
    }
    Ok(())
}

/// The connection is closed without an alert: clients that look for a route take an end of the
/// connection for the refusal that it is.
fn unknown(worker: &Worker, name: &str) -> io::Result<()> {
    count(&worker.stats.handshakes_failed);
    worker.local.context().metrics.handshake_failed("unknown_sni");
    Err(io::Error::other(format!("no route for the server name {name:?}")))
}

fn arrived(bound: &Bound, ends: (SocketAddr, SocketAddr), protocol: Protocol, sni: Option<String>) -> Arrived {
    let (client, dialled) = ends;
    Arrived { gateway: bound.gateway.clone(), port: bound.port, protocol, client, dialled, sni, tls_version: None }
}

/// Reads until the client has said which name it asks for. Returns it, and all that was read.
async fn hello<S: AsyncRead + Unpin>(stream: &mut S) -> io::Result<(String, BytesMut)> {
    let mut bytes = BytesMut::new();
    loop {
        match read(&bytes) {
            Hello::Name(name) => return Ok((name, bytes)),
            Hello::Not => return Err(io::Error::other("no TLS, or too long until the server name")),
            Hello::More(need) => {
                while bytes.len() < need {
                    // Not far beyond what is needed: what follows is copied once more.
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
