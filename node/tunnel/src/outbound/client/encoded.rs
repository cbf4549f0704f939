//! Sends a small request that has stayed bytes, in one `Whole` frame. Its response may come back in one too.

use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use http::Method;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshgate_http::Body;
use meshgate_http::h1::{EncodedRequest, Reply, WholeRequest};
use meshgate_http::relay::Interim;
use meshgate_http::replay::AttemptBody;
use meshgate_identity::NodeName;

use super::{AbortOnDrop, Upload, accepted, after_interim, decode_head, failure_after_acceptance, rest};
use crate::outbound::open::Opened;
use crate::pool::class::Class;
use crate::pool::peers::Slot;
use crate::protocol::codec;
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, StreamError};
use crate::protocol::options::Framing;
use crate::{StreamHeader, Tunnel, TunnelFailure, TunnelFailureKind};

impl Tunnel {
    /// Like [`Tunnel::http`], for a request that has stayed bytes and has no login. 1xx responses go to `interim`.
    pub async fn http_encoded(
        &self,
        node: &NodeName,
        header: StreamHeader,
        request: &EncodedRequest<'_>,
        interim: &Interim,
    ) -> Result<Reply<Body>, TunnelFailure> {
        let exchange = async {
            let unsent = |kind| TunnelFailure { kind, accepted: false };
            let Opened { shard, slot, speaker, send, receive } =
                self.open(node, Class::Http, Some(&header)).await.map_err(unsent)?;
            let link = slot.link();
            let mut writer = FrameWriter::new(send, &link.backlog, CLIENT_GONE);
            let mut reader = FrameReader::new(receive);
            writer.queue_opening(Kind::Open, &header, speaker, Framing::Raw);
            let takes_whole = link.takes_whole.load(Ordering::Relaxed);
            if takes_whole {
                writer.queue_whole(request.bytes);
            } else {
                queue_as_map(&mut writer, request).map_err(unsent)?;
            }
            let mut upload = Upload { writer, ended: true, upgrades: false, has_body: false };
            let gives_up = shard.request_failure(link, &request.method, || self.shared.peers.get(node));
            let options = accepted(gives_up, &mut upload, &mut reader, &mut AttemptBody::empty(), false).await?;
            if !takes_whole && options.takes_whole {
                link.takes_whole.store(true, Ordering::Relaxed);
            }
            let upload = upload.spawn(AttemptBody::empty());
            respond(reader, &request.method, interim, (slot, upload)).await.map_err(failure_after_acceptance)
        };
        exchange.await.inspect_err(|failure| self.shared.metrics.failed(node, &failure.kind))
    }
}

/// Queues a request in the frames that every version knows.
#[cold]
fn queue_as_map(writer: &mut FrameWriter, request: &EncodedRequest<'_>) -> Result<(), TunnelFailureKind> {
    let unparsed = || TunnelFailureKind::Client("the sanitized request cannot be parsed".into());
    let (head, mut body) = WholeRequest::from(request).to_request().ok_or_else(unparsed)?.into_parts();
    writer.queue(Kind::Head, |buffer| codec::encode_request(&head, body.is_end_stream(), true, buffer));
    if let Some(Some(Ok(data))) = body.frame().now_or_never() {
        writer.queue_body(data);
    }
    writer.queue_end();
    Ok(())
}

async fn respond(
    mut reader: FrameReader,
    method: &Method,
    interim: &Interim,
    held: (Slot, Option<AbortOnDrop>),
) -> Result<Reply<Body>, StreamError> {
    match after_interim(&mut reader, Some(interim)).await? {
        Incoming::Frame(Kind::Whole, message) => {
            Reply::from_peer(&message, method).ok_or_else(|| codec::Malformed("invalid response").into())
        }
        frame => {
            let (response, end) = decode_head(frame)?;
            Box::pin(rest(reader, response, end, held)).await.map(Reply::from)
        }
    }
}
