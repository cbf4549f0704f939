//! A connection that is checked out of the pool for one request.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use http::uri::{Authority, Parts as UriParts, PathAndQuery, Scheme};
use http::{Request, Response, StatusCode, Uri, Version, header, request};
use http_body::Body as _;
use meshgate_http::h1::{EncodedRequest, EncodedResponse, Interim, Progress, SendFailure};
use meshgate_http::http2::{self, Stream};
use meshgate_http::{BodyError, RawTarget};
use meshgate_runtime::timer::Deadline;

use super::departure::poll_lost;
use super::login::{asks_for_login, logs_in, may_ask_for_login};
use super::{H1, Keys, Owner, Pool, PoolKey, PooledBody, RequestBody, Target, websocket};

/// A live connection, checked out for one request. Dropped unused, an HTTP/1 connection is closed.
pub struct Lease<'a> {
    connection: LeasedConnection,
    reused: bool,
    interim: Option<&'a Interim>,
}

enum LeasedConnection {
    H1(Pool, Keys, Box<H1>),
    H2 { pool: Pool, target: Box<Target>, stream: Stream, private: bool },
}

/// A request that got no response.
#[derive(Debug)]
pub struct SendError {
    /// No byte of the request was sent (HTTP/1), or the pod reports that it did not process it (HTTP/2). Any request
    /// may be retried.
    pub unsent: bool,
    /// No byte of a response arrived. A request with a safe method may be retried.
    pub silent: bool,
    /// The connection had served requests before.
    pub reused: bool,
    /// The underlying error.
    pub error: BodyError,
}

impl SendError {
    pub(super) fn of_dial(error: std::io::Error) -> Self {
        SendError { unsent: true, silent: true, reused: false, error: error.into() }
    }

    pub(super) fn of_h2(http2::StreamFailure { unsent, error }: http2::StreamFailure, reused: bool) -> Self {
        SendError { unsent, silent: true, reused, error }
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.error)
    }
}

impl<'a> Lease<'a> {
    pub(super) fn h1(pool: Pool, keys: Keys, connection: Box<H1>, reused: bool) -> Self {
        Lease { connection: LeasedConnection::H1(pool, keys, connection), reused, interim: None }
    }

    pub(super) fn h2(pool: Pool, target: Target, stream: Stream, reused: bool) -> Self {
        let target = Box::new(target);
        Lease { connection: LeasedConnection::H2 { pool, target, stream, private: false }, reused, interim: None }
    }

    pub(super) fn private_h2(pool: Pool, target: Target, stream: Stream, reused: bool) -> Self {
        let target = Box::new(target);
        Lease { connection: LeasedConnection::H2 { pool, target, stream, private: true }, reused, interim: None }
    }

    /// Whether the connection has served requests before. If so, the pod may have closed it by now.
    pub fn reused(&self) -> bool {
        self.reused
    }

    /// Sets the receiver of interim (1xx) responses. Without one they are dropped.
    #[must_use]
    pub fn interim(mut self, interim: Option<&'a Interim>) -> Self {
        self.interim = interim;
        self
    }

    /// Sends a request in origin form with a `Host` header, and returns the response. The head is borrowed because the
    /// caller may need it for a retry.
    ///
    /// # Errors
    /// No response arrived.
    pub async fn send(self, head: &request::Parts, body: RequestBody) -> Result<Response<PooledBody>, SendError> {
        let reused = self.reused;
        match self.connection {
            LeasedConnection::H1(pool, keys, mut connection) => {
                let (http, departure) = (connection.http, &mut connection.departure);
                match http.send_until(head, body, self.interim, |cx| poll_lost(departure, cx)).await {
                    Ok(response) => {
                        let key = keys.after(head, &response);
                        let (parts, mut incoming) = response.into_parts();
                        let whole = incoming.whole();
                        if !incoming.is_end_stream() {
                            let body = PooledBody::h1(incoming, connection.departure, pool, key);
                            return Ok(Response::from_parts(parts, body));
                        }
                        if let Some(http) = incoming.into_idle() {
                            // Back into its box, which saves an allocation.
                            connection.http = http;
                            pool.checkin(key, connection);
                        }
                        Ok(Response::from_parts(parts, PooledBody::whole(whole)))
                    }
                    Err(SendFailure { written, heard, error }) => {
                        Err(SendError { unsent: !written, silent: !heard, reused, error })
                    }
                }
            }
            LeasedConnection::H2 { pool, target, stream, .. } if websocket::is_requested(head) => {
                Box::pin(websocket::send(pool, &target, stream, head)).await
            }
            LeasedConnection::H2 { pool, target, mut stream, private } => {
                let mut reused = reused;
                // Other clients may be using this connection, so a login needs another.
                if !private && logs_in(&head.headers) {
                    let key = target.keys().private().filter(|key| key.owner.is_some_and(Owner::is_exact));
                    stream = Box::pin(pool.fresh_h2(&target, key)).await.map_err(SendError::of_dial)?;
                    reused = false;
                }
                // Boxed, to keep the future of HTTP/1 requests small.
                let sent =
                    Box::pin(stream.client().send(absolute(head, target.tls.is_some()), body, self.interim)).await;
                let response = sent.map_err(|failure| SendError::of_h2(failure, reused))?;
                Ok(response.map(|incoming| PooledBody::h2(incoming, stream)))
            }
        }
    }
}

impl Lease<'_> {
    /// Sends an encoded request without a login, takes its response, and returns the connection to the pool.
    ///
    /// # Errors
    /// No complete, usual response that `is_wanted` has come by the deadline. [`Lease::send`] then continues the exchange.
    pub(crate) async fn exchange_encoded(
        mut self,
        request: &EncodedRequest<'_>,
        deadline: &mut Deadline,
        is_wanted: impl FnOnce(StatusCode) -> bool,
    ) -> Result<EncodedResponse, Box<Self>> {
        let LeasedConnection::H1(_, keys, connection) = &mut self.connection else {
            return Err(Box::new(self));
        };
        let H1 { http, departure } = &mut **connection;
        let mut progress = Progress::default();
        poll_fn(|cx| {
            let has_happened =
                http.poll_encoded(request.bytes, &mut progress, cx).is_ready() || poll_lost(departure, cx).is_ready();
            if has_happened { Poll::Ready(()) } else { Pin::new(&mut *deadline).poll(cx) }
        })
        .await;
        let is_wanted = |status| !keys.is_private && !may_ask_for_login(status) && is_wanted(status);
        let Some((response, is_reusable)) = http.take_encoded(request, &mut progress, is_wanted) else {
            http.continue_with(request.bytes, progress);
            return Err(Box::new(self));
        };
        if is_reusable && let LeasedConnection::H1(pool, keys, connection) = self.connection {
            pool.checkin(keys.shared(), connection);
        }
        Ok(response)
    }
}

impl Keys {
    /// The key under which an HTTP/1 connection is kept after this exchange.
    fn after<B>(self, request: &request::Parts, response: &Response<B>) -> Option<PoolKey> {
        let (status, headers) = (response.status(), response.headers());
        if self.is_private || logs_in(&request.headers) || asks_for_login(status, headers) {
            self.private().filter(|key| key.owner.is_some_and(|owner| owner.may_keep(status, headers)))
        } else {
            self.shared()
        }
    }
}

/// Converts a head in origin form with `Host` into the absolute form that HTTP/2 needs.
pub(super) fn absolute(head: &request::Parts, tls: bool) -> Request<()> {
    let mut request = Request::new(());
    *request.method_mut() = head.method.clone();
    *request.headers_mut() = head.headers.clone();
    let host = request.headers_mut().remove(header::HOST);
    let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut parts = UriParts::default();
    parts.scheme = Some(if tls { Scheme::HTTPS } else { Scheme::HTTP });
    parts.authority = Some(authority.unwrap_or_else(|| Authority::from_static("localhost")));
    let raw = head.extensions.get().and_then(RawTarget::to_path_and_query);
    parts.path_and_query =
        Some(raw.or_else(|| head.uri.path_and_query().cloned()).unwrap_or_else(|| PathAndQuery::from_static("/")));
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    *request.version_mut() = Version::HTTP_2;
    request
}
