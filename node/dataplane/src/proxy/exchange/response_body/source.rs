//! Where the bytes of a response body come from.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame};
use meshgate_http::BodyError;
use meshgate_http::relay::Copied;

use super::ResponseBody;
use crate::proxy::exchange::compressor::Compressor;
use crate::proxy::exchange::editor::Editor;
use crate::proxy::transport::pool::PooledBody;

/// The source of a response body.
pub enum BodySource {
    /// A local reply.
    Own(Bytes),
    /// A direct connection to a pod.
    Pooled(PooledBody),
    /// A tunnel stream, or any other boxed body of a backend.
    Remote(meshgate_http::Body),
    /// No body: the connection was upgraded to another protocol, whose bytes are counted here.
    Switched(Arc<Copied>),
    /// Another body, compressed or edited.
    Recoded(Box<RecodedBody>),
}

/// A body that is being compressed or edited. It keeps its exchange and its limits.
pub struct RecodedBody {
    pub(super) coder: Coder,
    pub(super) source: ResponseBody,
}

/// The error of a source that has cut its body short, with the `reason` for logs and metrics.
#[derive(Debug, thiserror::Error)]
#[error("the response was cut short: {0}")]
pub(crate) struct CutShort(pub &'static str);

/// What changes the bytes of a body.
pub(crate) enum Coder {
    Compress(Compressor),
    Edit(Box<Editor>),
}

impl Body for BodySource {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            BodySource::Switched(_) => Poll::Ready(None),
            BodySource::Recoded(body) => {
                let RecodedBody { coder, source } = &mut **body;
                let next = |cx: &mut Context<'_>| match source.is_end_stream() {
                    true => Poll::Ready(None),
                    false => Pin::new(&mut *source).poll_frame(cx),
                };
                match coder {
                    Coder::Compress(compressor) => compressor.poll_frame(cx, next),
                    Coder::Edit(editor) => editor.poll_frame(cx, next),
                }
            }
            BodySource::Own(bytes) if bytes.is_empty() => Poll::Ready(None),
            BodySource::Own(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            BodySource::Pooled(body) => Pin::new(body).poll_frame(cx),
            BodySource::Remote(body) => Pin::new(body).poll_frame(cx),
        }
    }

    #[inline]
    fn is_end_stream(&self) -> bool {
        match self {
            BodySource::Own(bytes) => bytes.is_empty(),
            BodySource::Switched(_) => true,
            BodySource::Recoded(body) => match &body.coder {
                Coder::Compress(compressor) => compressor.has_ended(),
                Coder::Edit(editor) => editor.has_ended(),
            },
            BodySource::Pooled(body) => body.is_end_stream(),
            BodySource::Remote(body) => body.is_end_stream(),
        }
    }
}
