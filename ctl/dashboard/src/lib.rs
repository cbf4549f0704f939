//! The web page of `meshctl dashboard`, and the server that relays the admin API to it as JSON. `meshgate demo` serves
//! the same page.
//!
//! The server listens on loopback and is read-only. It spawns no tasks: dropping the future of [`Dashboard::serve`]
//! closes every connection and stream.

#![deny(unreachable_pub)]

mod access;
mod api;
mod assets;
mod json;
mod query;
mod response;
mod upstream;

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};

use crate::access::Access;
use crate::api::Api;
use crate::response::{Body, Problem};
pub use crate::upstream::Connector;

/// The most connections at a time. Further ones wait in the listen queue.
const MAX_CONNECTIONS: usize = 64;
/// How long a connection may take to send a request head, or stay idle.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest request head, and the most that is buffered for a slow page beyond one message.
const MAX_BUFFER: usize = 64 << 10;
/// The pause after `accept` fails, as it does when descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A dashboard that has bound its port.
pub struct Dashboard {
    listener: TcpListener,
    address: SocketAddr,
    access: Access,
}

impl Dashboard {
    /// Binds `port` on 127.0.0.1, or any free port if it is 0, and generates the access token.
    ///
    /// # Errors
    /// The port cannot be bound.
    pub async fn bind(port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let address = listener.local_addr()?;
        Ok(Self { listener, address, access: Access::new(address.port()) })
    }

    /// The address to open in a browser. It contains the token, so it must not appear in a command line.
    pub fn url(&self) -> String {
        format!("http://{}/#token={}", self.address, self.access.token())
    }

    /// Serves the page until the future is dropped.
    pub async fn serve(self, connector: impl Connector) -> Infallible {
        let api = Api::new(connector);
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => connections.push(serve_connection(stream, &self.access, &api)),
                    Err(_) => tokio::time::sleep(ACCEPT_BACKOFF).await,
                },
                Some(()) = connections.next() => {}
            }
        }
    }
}

async fn serve_connection(stream: TcpStream, access: &Access, api: &Api<impl Connector>) {
    // An error here only costs latency.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request: Request<Incoming>| async move {
        Ok::<_, Infallible>(respond(request.map(drop), access, api).await)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_BUFFER);
    // A page that is closed in the middle of a response is not an error.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

async fn respond(request: Request<()>, access: &Access, api: &Api<impl Connector>) -> Response<Body> {
    let path = request.uri().path();
    let public = match (access.check(&request), path.strip_prefix("/api/")) {
        (Ok(()), Some(name)) => match access.check_token(&request) {
            Ok(()) => {
                let query = request.uri().query().unwrap_or_default();
                return api.respond(name, query).await.unwrap_or_else(Problem::into_response);
            }
            Err(problem) => Err(problem),
        },
        (Ok(()), None) => assets::respond(path),
        (Err(problem), _) => Err(problem),
    };
    // Only a client with the token may keep one of the limited connections.
    let mut response = public.unwrap_or_else(Problem::into_response);
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
