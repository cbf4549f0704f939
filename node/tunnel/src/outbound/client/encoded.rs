//! Sends a small request that has stayed bytes, in one `Whole` frame. Its response may come back in one too.

use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshgate_http::Body;
use meshgate_http::h1::{EncodedRequest, Reply, WholeRequest};
use meshgate_http::relay::Interim;
use meshgate_http::replay::AttemptBody;
use meshgate_identity::NodeName;

use super::{AbortOnDrop, Upload, accepted, after_interim, decode_head, failure_after_acceptance, rest};
use crate::outbound::request_stream::{FixedConnection, RequestStream};
use crate::pool::class::Class;
use crate::pool::peers::Slot;
use crate::protocol::codec;
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, StreamError};
use crate::protocol::options::Framing;
use crate::{StreamHeader, Tunnel, TunnelFailure, TunnelFailureKind};

impl Tunnel {
    /// Like [`Tunnel::http`], for a request that has stayed bytes and has no login. 1xx responses go to `interim`.
    ///
    /// A request on an implicit route that comes with `is_pod_gone` is sent as by [`Tunnel::request`].
    pub async fn http_encoded(
        &self,
        node: &NodeName,
        header: StreamHeader,
        request: &EncodedRequest<'_>,
        interim: &Interim,
        is_pod_gone: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    ) -> Result<Reply<Body>, TunnelFailure> {
        let exchange = async {
            let unsent = |kind| TunnelFailure { kind, accepted: false };
            let opened = match is_pod_gone.filter(|_| request.implicit.is_some()) {
                None => self.open(node, Class::Http, Some(&header)).await.map(RequestStream::from),
                Some(is_pod_gone) => Box::pin(self.open_resumable(node, &header, is_pod_gone.into())).await,
            };
            let RequestStream { send, receive, connection } = opened.map_err(unsent)?;
            let mut writer = FrameWriter::on(send, CLIENT_GONE);
            let mut reader = FrameReader::on(receive);
            if let Some(connection) = &connection {
                writer.queue_opening(Kind::Open, &header, connection.speaker, Framing::Raw);
            }
            // The receiver knows a request on an implicit route by its resumable stream.
            let needs_map = connection
                .as_ref()
                .filter(|it| request.implicit.is_some() || !it.slot.link().takes_whole.load(Ordering::Relaxed));
            match needs_map {
                Some(connection) => queue_as_map(&mut writer, connection, &header, request).map_err(unsent)?,
                None => writer.queue_whole(request.bytes),
            }
            let mut upload = Upload { writer, ended: true, upgrades: false, has_body: false };
            let gives_up = self.gives_up(node, connection.as_ref(), &request.method);
            let options = accepted(gives_up, &mut upload, &mut reader, &mut AttemptBody::empty(), false).await?;
            if let Some(connection) = needs_map.filter(|_| options.takes_whole) {
                connection.slot.link().takes_whole.store(true, Ordering::Relaxed);
            }
            let held = (connection.map(|connection| connection.slot), upload.spawn(AttemptBody::empty()));
            respond(reader, request, interim, held).await.map_err(failure_after_acceptance)
        };
        exchange.await.inspect_err(|failure| self.shared.metrics.failed(node, &failure.kind))
    }
}

/// Queues a request in the frames that every version knows.
#[cold]
fn queue_as_map(
    writer: &mut FrameWriter,
    connection: &FixedConnection<'_>,
    header: &StreamHeader,
    request: &EncodedRequest<'_>,
) -> Result<(), TunnelFailureKind> {
    let unparsed = || TunnelFailureKind::Client("the sanitized request cannot be parsed".into());
    let (head, mut body) = WholeRequest::from(request).to_request().ok_or_else(unparsed)?.into_parts();
    let head = connection.head_for_old_receiver(&head, header, None).map_or(head, |changed| *changed);
    writer.queue(Kind::Head, |buffer| codec::encode_request(&head, body.is_end_stream(), true, buffer));
    if let Some(Some(Ok(data))) = body.frame().now_or_never() {
        writer.queue_body(data);
    }
    writer.queue_end();
    Ok(())
}

async fn respond(
    mut reader: FrameReader,
    request: &EncodedRequest<'_>,
    interim: &Interim,
    held: (Option<Slot>, Option<AbortOnDrop>),
) -> Result<Reply<Body>, StreamError> {
    match after_interim(&mut reader, Some(interim)).await? {
        Incoming::Frame(Kind::Whole, message) => {
            Reply::from_peer(&message, request).ok_or_else(|| codec::Malformed("invalid response").into())
        }
        frame => {
            let (response, end) = decode_head(frame)?;
            Box::pin(rest(reader, response, end, held)).await.map(Reply::from)
        }
    }
}
