//! Sends a request that is already encoded, and takes its response as bytes.
//!
//! This handles only the case in which all goes well. At any other event the caller hands its [`Progress`] to the
//! connection, and [`Connection::send`] goes on from there.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body::Body;
use tokio::io::{AsyncRead, AsyncWrite};

use super::upload::UploadFailed;
use super::{Connection, Exchange, KeepAlive, READ};
use crate::h1::input::poll_fill;
use crate::h1::write_buffer::WriteBuffer;
use crate::h1::{BodyError, EncodedRequest, EncodedResponse, buffer_pool};

/// How far the exchange of an encoded request has come.
#[derive(Debug, Default)]
pub struct Progress {
    /// The bytes of the request that were written, once the write was tried.
    written: Option<usize>,
    input: BytesMut,
}

/// An exchange that [`Connection::send`] continues.
#[derive(Debug)]
pub(super) struct Begun {
    progress: Progress,
    unwritten: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Writes a request, and is ready once bytes of a response have arrived or anything else has happened. The stream
    /// must need no flush, and must fail or end when it is used after a failure, as a TCP socket does.
    pub fn poll_encoded(&mut self, request: &[u8], progress: &mut Progress, cx: &mut Context<'_>) -> Poll<()> {
        if progress.written.is_none() {
            let written = match Pin::new(&mut self.stream).poll_write(cx, request) {
                Poll::Ready(written) => written.unwrap_or(0),
                Poll::Pending => 0,
            };
            progress.written = Some(written);
            if written < request.len() {
                return Poll::Ready(());
            }
        }
        let read = poll_fill(&mut self.stream, &mut progress.input, READ, cx);
        if read.is_pending() {
            buffer_pool::give(&mut progress.input);
        }
        read.map(drop)
    }

    /// Takes the response after [`Connection::poll_encoded`], if it is complete, in normal form and `is_wanted`. Also
    /// returns whether the connection can be reused.
    pub fn take_encoded(
        &mut self,
        request: &EncodedRequest<'_>,
        progress: &mut Progress,
        is_wanted: impl FnOnce(StatusCode) -> bool,
    ) -> Option<(EncodedResponse, bool)> {
        let (response, persistence) = EncodedResponse::parse(&progress.input, request, self.max_head)?;
        if !is_wanted(response.status()) {
            return None;
        }
        buffer_pool::give(&mut progress.input);
        let timeout = persistence.timeout.or(self.hint.map(|hint| hint.timeout));
        self.hint = timeout.map(|timeout| KeepAlive { timeout, since: Instant::now() });
        Some((response, !persistence.closes))
    }

    /// Makes the next [`Connection::send`] continue the exchange of `request`. That call must get the same request as a
    /// head and a body, and writes only the bytes that are still missing.
    pub fn continue_with(&mut self, request: &[u8], progress: Progress) {
        let unwritten = request.get(progress.written.unwrap_or(0)..).unwrap_or_default().to_vec();
        self.begun = Some(Box::new(Begun { progress, unwritten }));
    }
}

impl<S, B: Body<Data = Bytes, Error = BodyError> + Unpin> Exchange<'_, S, B> {
    /// Replaces the request with what is left of it. The body is read all the same, so that a retry finds it complete.
    #[cold]
    pub(super) async fn resume(&mut self, begun: Begun) -> Result<(), BodyError> {
        let Begun { progress, unwritten } = begun;
        let discarded = poll_fn(|cx| self.upload.poll(&mut tokio::io::sink(), cx)).await;
        self.upload.out = WriteBuffer::default();
        self.upload.out.total = progress.written.unwrap_or(0) as u64;
        self.upload.out.adopt(unwritten);
        self.received_any = !progress.input.is_empty();
        self.input = progress.input;
        discarded.map_err(|failed| match failed {
            UploadFailed::Write(error) => error.into(),
            UploadFailed::Body(error) => error,
        })
    }
}
