//! HTTP/2 streams whose readers pause get back-pressure, and disturb no other stream.

use bytes::Bytes;
use h2::client::SendRequest;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use meshgate_core::snapshot::AppProtocol;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::client::{TIMEOUT, connect_without_delay};
use crate::h2c::{exactly, next};
use crate::paths::Way;
use crate::serving::{Serving, serving};

const MIB: usize = 1024 * 1024;

/// The windows of the client and the pod. A paused reader takes little, and never fills its own connection's window.
const STREAM_WINDOW: u32 = 16 * 1024;
const CONNECTION_WINDOW: u32 = 1 << 30;

/// One direction of a call.
struct Pipe {
    sender: SendStream<Bytes>,
    receiver: RecvStream,
}

impl Pipe {
    fn queue(&mut self, data: &Bytes, frame_size: usize) {
        for frame in data.chunks(frame_size) {
            self.sender.send_data(data.slice_ref(frame), false).unwrap();
        }
    }

    async fn expect(&mut self, data: &Bytes) {
        assert!(exactly(&mut self.receiver, data.len()).await == *data, "the data differs");
    }
}

/// Both ends of one client connection's calls to one pod.
struct Calls {
    way: Way,
    client: SendRequest<Bytes>,
    accepted: mpsc::Receiver<(Request<RecvStream>, SendResponse<Bytes>)>,
    /// The directions that a test does not use. Dropping one would cancel its call.
    unused: Vec<Pipe>,
    _pod: Serving,
}

#[derive(Clone, Copy)]
enum Direction {
    Upload,
    Download,
}

impl Calls {
    async fn start() -> Calls {
        let (requests, accepted) = mpsc::channel(1);
        let pod = serving(move |socket| {
            let requests = requests.clone();
            let handshake = h2::server::Builder::new()
                .initial_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .handshake::<_, Bytes>(socket);
            async move {
                let mut connection = handshake.await.unwrap();
                while let Some(Ok(request)) = connection.accept().await {
                    requests.send(request).await.unwrap();
                }
            }
        })
        .await;
        let way = Way::direct(pod.address, AppProtocol::H2c).await;
        let socket = connect_without_delay(way.address).await;
        let handshake = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake::<_, Bytes>(socket);
        let (client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Calls { way, client, accepted, unused: Vec::new(), _pod: pod }
    }

    async fn open(&mut self, direction: Direction) -> Pipe {
        let mut client = self.client.clone().ready().await.unwrap();
        let (response, sender) = client.send_request(Request::post("http://s/").body(()).unwrap(), false).unwrap();
        let (request, mut respond) = timeout(TIMEOUT, self.accepted.recv()).await.unwrap().unwrap();
        let upload = Pipe { sender, receiver: request.into_body() };
        let sender = respond.send_response(Response::new(()), false).unwrap();
        let download = Pipe { sender, receiver: timeout(TIMEOUT, response).await.unwrap().unwrap().into_body() };
        let (used, unused) = match direction {
            Direction::Upload => (upload, download),
            Direction::Download => (download, upload),
        };
        self.unused.push(unused);
        used
    }
}

fn pattern(length: usize) -> Bytes {
    (0..length).map(|at| (at % 251) as u8).collect()
}

/// Sends `data` to paused readers, and a little more on one further stream. Then the readers resume.
async fn pause_and_resume(direction: Direction, readers: usize, data: Bytes, frame_size: usize) {
    let mut calls = Calls::start().await;
    let mut active = calls.open(direction).await;
    let mut paused = Vec::new();
    for _ in 0..readers {
        paused.push(calls.open(direction).await);
    }
    let trailers: HeaderMap = [(HeaderName::from_static("grpc-status"), HeaderValue::from(0))].into_iter().collect();
    for pipe in &mut paused {
        pipe.queue(&data, frame_size);
        pipe.sender.send_trailers(trailers.clone()).unwrap();
    }
    // The sender's streams take turns, so the others have sent all they can when this one is done.
    let more = pattern(data.len() * 5 / 4);
    active.queue(&more, frame_size);
    active.expect(&more).await;
    for mut pipe in paused {
        pipe.expect(&data).await;
        assert!(next(&mut pipe.receiver).await.is_none());
        assert_eq!(pipe.receiver.trailers().await.unwrap().as_ref(), Some(&trailers));
    }
    drop((active, calls.unused, calls.client));
    calls.way.end().await;
}

#[tokio::test]
async fn small_messages_wait_for_paused_clients() {
    pause_and_resume(Direction::Download, 4, pattern(70_000), 5).await;
}

#[tokio::test]
async fn small_messages_wait_for_a_paused_pod() {
    pause_and_resume(Direction::Upload, 3, pattern(70_000), 5).await;
}

#[tokio::test]
async fn stalled_uploads_do_not_block_their_connection() {
    pause_and_resume(Direction::Upload, 60, pattern(MIB / 2), MIB).await;
}

#[tokio::test]
async fn stalled_downloads_do_not_block_a_pooled_connection() {
    pause_and_resume(Direction::Download, 99, pattern(MIB / 4), MIB).await;
}

#[tokio::test]
async fn a_response_that_never_fits_its_http2_window_is_not_recorded_as_ok() {
    let pod = crate::backend::Backend::start("a").await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let socket = tokio::net::TcpStream::connect(way.address).await.unwrap();
        let handshake = h2::client::Builder::new().initial_window_size(0).handshake::<_, bytes::Bytes>(socket);
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let (response, _) = sender.send_request(http::Request::get("http://s/").body(()).unwrap(), true).unwrap();
        assert_eq!(response.await.unwrap().status(), 200);
        let is_gone = || way.mesh.metrics().contains("\"client_gone\"");
        crate::client::until("the request is counted as client_gone", is_gone).await;
        drop(sender);
        way.end().await;
    }
}
