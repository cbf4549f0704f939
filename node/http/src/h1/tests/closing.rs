//! A graceful close of a connection that is between requests.

use std::io::{Read, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{Response, request};
use http_body::Frame;
use meshgate_runtime::timer::CoarseTimer;

use crate::BodyError;
use crate::h1::{Body, Closing, Interim, MAX_HEAD, Refused, ServerBody, Service, Settings, serve};

/// A service, and the empty body of its responses.
struct Empty;

impl http_body::Body for Empty {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Poll::Ready(None)
    }
}

impl ServerBody for Empty {
    fn poll_upload(&mut self, _: &mut Context<'_>) {}
}

impl Service for Empty {
    type Body = Empty;

    async fn call(&self, _: Box<request::Parts>, _: Body) -> Response<Empty> {
        Response::new(Empty)
    }

    fn refuse(&self, refused: Refused) -> Response<Empty> {
        panic!("{}", refused.reason)
    }

    fn leaves(&self) -> bool {
        false
    }
}

#[tokio::test]
async fn a_request_that_arrived_before_the_close_is_served() {
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let closing = Arc::new(Closing::default());
    let signal = closing.clone();
    let server = tokio::spawn(async move {
        let timeout = Duration::from_secs(60);
        let settings = Settings {
            timer: &CoarseTimer::default(),
            header_timeout: timeout,
            idle_timeout: timeout,
            last_words: timeout,
            half_closed: timeout,
            max_head: MAX_HEAD,
            keep_case: false,
            closing: &closing,
            interim: &Interim::default(),
        };
        serve(stream, BytesMut::from(REQUEST), settings, &Empty).await
    });
    let reader = client.try_clone().unwrap();
    tokio::task::spawn_blocking(move || reader.peek(&mut [0]).unwrap()).await.unwrap();

    // The runtime has one thread, so it cannot notice the request before the signal wakes the server.
    client.write_all(REQUEST).unwrap();
    client.shutdown(std::net::Shutdown::Write).unwrap();
    signal.close();
    server.await.unwrap().unwrap();

    let mut responses = String::new();
    client.read_to_string(&mut responses).unwrap();
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 2, "{responses}");
}
