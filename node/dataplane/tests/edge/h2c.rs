//! A client and a minimal gRPC pod that work with single HTTP/2 frames.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use h2::client::SendRequest;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderName, HeaderValue, Method, Request, Response};

use crate::client::{TIMEOUT, connect_without_delay};
use crate::serving::{Serving, serving};

/// A client's connection, by prior knowledge.
pub async fn connect(address: SocketAddr) -> SendRequest<Bytes> {
    let stream = connect_without_delay(address).await;
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    sender.ready().await.unwrap()
}

/// Sends a piece, as the windows allow.
pub async fn send(stream: &mut SendStream<Bytes>, mut data: Bytes, end: bool) {
    let sending = async {
        while !data.is_empty() {
            stream.reserve_capacity(data.len());
            let room = std::future::poll_fn(|cx| stream.poll_capacity(cx)).await.unwrap().unwrap();
            let part = data.split_to(room.min(data.len()));
            stream.send_data(part, false).unwrap();
        }
        if end {
            stream.send_data(Bytes::new(), true).unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, sending).await.expect("no window in time");
}

/// The next piece; `None` at the end.
pub async fn next(stream: &mut RecvStream) -> Option<Result<Bytes, h2::Error>> {
    let piece = tokio::time::timeout(TIMEOUT, stream.data()).await.expect("nothing comes")?;
    if let Ok(data) = &piece {
        stream.flow_control().release_capacity(data.len()).unwrap();
    }
    Some(piece)
}

/// All that comes, which must be `length` bytes.
pub async fn exactly(stream: &mut RecvStream, length: usize) -> Vec<u8> {
    let mut all = Vec::new();
    while all.len() < length {
        all.extend_from_slice(&next(stream).await.expect("it ended").unwrap());
    }
    all
}

/// Streams that [`Pod`] allows on a connection.
pub const STREAMS: u32 = 8;

/// A pod that speaks HTTP/2 only. See [`serve`] for what it does.
pub struct Pod {
    pub address: SocketAddr,
    /// Why clients broke off.
    pub resets: Arc<Mutex<Vec<Reason>>>,
    requests: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
    _serving: Serving,
}

impl Pod {
    pub async fn start() -> Pod {
        let resets: Arc<Mutex<Vec<Reason>>> = Arc::default();
        let (requests, connections): (Arc<AtomicUsize>, Arc<AtomicUsize>) = Default::default();
        let (told, count, accepted) = (Arc::clone(&resets), Arc::clone(&requests), Arc::clone(&connections));
        let serving = serving(move |stream| {
            accepted.fetch_add(1, Ordering::Relaxed);
            let (told, count) = (Arc::clone(&told), Arc::clone(&count));
            async move {
                let mut builder = h2::server::Builder::new();
                builder.max_concurrent_streams(STREAMS);
                let Ok(mut connection) = builder.enable_connect_protocol().handshake::<_, Bytes>(stream).await else {
                    return;
                };
                let mut streams = tokio::task::JoinSet::new();
                while let Some(Ok((request, respond))) = connection.accept().await {
                    count.fetch_add(1, Ordering::Relaxed);
                    streams.spawn(serve(request, respond, Arc::clone(&told)));
                }
                drop(connection);
                // They may not have seen yet what came last.
                while streams.join_next().await.is_some() {}
            }
        });
        let serving = serving.await;
        Pod { address: serving.address, resets, requests, connections, _serving: serving }
    }

    /// Requests so far.
    pub fn asked(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Connections so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}

/// Says which `content-type` came.
const TYPE: HeaderName = HeaderName::from_static("x-type");

/// Echoes; `/only` is trailers only, `/meta` 8 KiB of metadata, `/reset` breaks off, `/hang` waits
/// until the client breaks off, `/hints?2` begins with two 103, `/bare` ends without trailers.
/// `/deaf` answers and reads nothing, `/early` answers whole and reads on. The answer says which `te` came; trailers
/// come back.
async fn serve(request: Request<RecvStream>, mut respond: SendResponse<Bytes>, told: Arc<Mutex<Vec<Reason>>>) {
    let (parts, mut body) = request.into_parts();
    let te = parts.headers.get_all("te").iter().map(|te| te.to_str().unwrap()).collect::<Vec<_>>().join("|");
    let mut response = Response::new(());
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    response.headers_mut().insert("x-te", HeaderValue::try_from(te).unwrap());
    response.headers_mut().extend(parts.headers.get("content-type").map(|kind| (TYPE, kind.clone())));
    match parts.uri.path() {
        "/only" => {
            response.headers_mut().insert("grpc-status", HeaderValue::from_static("5"));
            respond.send_response(response, true).unwrap();
            return;
        }
        "/early" => {
            let _answered = respond.send_response(response, true).unwrap();
            while let Some(piece) = body.data().await {
                if let Err(error) = piece {
                    return told.lock().unwrap().extend(error.reason());
                }
            }
            return;
        }
        "/meta" => {
            let large = HeaderValue::try_from("m".repeat(8 * 1024)).unwrap();
            response.headers_mut().insert("x-large_one", large);
        }
        "/hints" => {
            for number in 0..parts.uri.query().unwrap().parse::<u8>().unwrap() {
                let hint = Response::builder().status(103).header("link", format!("</{number}>"));
                let _ = respond.send_informational(hint.header("x-meshgate-node", "pod").body(()).unwrap());
            }
        }
        "/hang" => {
            let reason = std::future::poll_fn(|cx| respond.poll_reset(cx)).await;
            told.lock().unwrap().extend(reason.ok());
            return;
        }
        _ => {}
    }
    let mut stream = respond.send_response(response, false).unwrap();
    if parts.uri.path() == "/deaf" {
        let reason = std::future::poll_fn(|cx| stream.poll_reset(cx)).await;
        return told.lock().unwrap().extend(reason.ok());
    }
    if parts.uri.path() == "/reset" {
        send(&mut stream, Bytes::from_static(b"some"), false).await;
        // A reset overtakes what was not sent yet.
        let _ = body.data().await;
        stream.send_reset(if parts.uri.query().is_some() { Reason::NO_ERROR } else { Reason::CANCEL });
        return;
    }
    while let Some(piece) = body.data().await {
        match piece {
            Ok(data) => {
                let _ = body.flow_control().release_capacity(data.len());
                send(&mut stream, data, false).await;
            }
            Err(error) => return told.lock().unwrap().extend(error.reason()),
        }
    }
    if parts.method == Method::CONNECT || parts.uri.path() == "/bare" {
        return send(&mut stream, Bytes::from_static(b"bye"), true).await;
    }
    let mut trailers = body.trailers().await.ok().flatten().unwrap_or_default();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    trailers.insert("x-large", HeaderValue::try_from("t".repeat(4 * 1024)).unwrap());
    stream.send_trailers(trailers).unwrap();
}
