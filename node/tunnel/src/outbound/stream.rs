//! The sender's side of TCP connections and UDP flows. Each opens a stream and waits for the receiver to accept it. A
//! TCP stream then carries bytes, and each direction closes separately.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::resume::StreamState;
use meshgate_http::relay::{BoxedEnd, Flow, Stream};
use meshgate_identity::NodeName;
use meshgate_runtime::migration::Saved;
use tokio::time::timeout;

use crate::outbound::client::failure_before_reply;
use crate::outbound::flow::{FlowStream, OutboundFlow};
use crate::outbound::open::Opened;
use crate::outbound::remote::RemoteProcess;
use crate::outbound::resume::{Opener, Target};
use crate::pool::class::Class;
use crate::principals::UNSPECIFIED;
use crate::protocol::byte_stream::ByteStream;
use crate::protocol::codec;
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, StreamError};
use crate::protocol::options::{Framing, Resumable, StreamOptions};
use crate::resume::{Attachment, Description, ResumableStream};
use crate::{StreamHeader, StreamPrincipal, StreamRefusal, Tunnel, TunnelFailure, TunnelFailureKind};

/// Timeout for writing the opening frames.
const OPENING: Duration = Duration::from_secs(1);

impl Tunnel {
    /// Opens a TCP connection to the endpoint on `node`, and returns once the receiver has connected to the pod.
    /// Dropping the stream before shutdown resets it and the pod's connection.
    ///
    /// # Errors
    /// On any error, nothing was sent to the pod.
    pub async fn connect(&self, node: &NodeName, header: StreamHeader) -> Result<Stream, TunnelFailure> {
        Ok(Box::pin(self.connect_with(node, header, Framing::Raw).await?))
    }

    /// Like [`Tunnel::connect`], for a relay: a reset keeps its place after the bytes, and writes must be flushed. If it
    /// can be [resumed](Tunnel::set_resume_timeout), one task must poll it all the time, as a relay does.
    ///
    /// # Errors
    /// On any error, nothing was sent to the pod.
    pub async fn connect_end(&self, node: &NodeName, header: StreamHeader) -> Result<BoxedEnd, TunnelFailure> {
        self.connect_with(node, header, Framing::Framed).await
    }

    async fn connect_with(
        &self,
        node: &NodeName,
        header: StreamHeader,
        offer: Framing,
    ) -> Result<BoxedEnd, TunnelFailure> {
        let result = self.connected_stream(node, header, offer).await;
        result.map_err(|kind| {
            self.shared.metrics.failed(node, &kind);
            TunnelFailure { kind, accepted: false }
        })
    }

    async fn connected_stream(
        &self,
        node: &NodeName,
        header: StreamHeader,
        framing: Framing,
    ) -> Result<BoxedEnd, TunnelFailureKind> {
        let Opened { shard, slot, speaker, send, receive } = self.open(node, Class::Tcp, Some(&header)).await?;
        let mut writer = FrameWriter::new(send, &slot.link().backlog, CLIENT_GONE);
        let mut reader = FrameReader::new(receive);
        let gives_up = shard.accept_failure(slot.link());
        let is_of_pod = header.speaker != StreamPrincipal::Node;
        let offer = self.resume_options(rand::random(), slot.link().window_bytes(), is_of_pod);
        let offer = offer.filter(|_| framing == Framing::Framed);
        writer.queue_opening(Kind::Connect, &header, speaker, StreamOptions::new(framing, offer));
        let agreed = await_acceptance(gives_up, &mut writer, &mut reader).await?;
        let Some((ours, theirs)) = offer.zip(agreed.resumable) else {
            return Ok(Box::pin(ByteStream::new(writer, reader, agreed.framing(), slot)));
        };
        let stream = describe(node, header, speaker, ours, theirs);
        let remote = RemoteProcess::acceptor_of(self, &stream);
        let opener = Opener::new(self.clone(), stream, Some(Arc::clone(slot.link())));
        let state = StreamState::new(ours.window, theirs.window);
        Ok(Box::pin(ResumableStream::new(state, opener, Some(Attachment::on_slot(writer, reader, slot)), remote)))
    }

    /// Continues a stream that another process of this node has opened. Nothing is sent until it is polled.
    pub fn adopt_end(&self, saved: &Saved) -> Option<BoxedEnd> {
        let stream = self.resumable_stream(saved)?;
        let state = StreamState::restore(&saved.checkpoints().next()?, saved.moves);
        let remote = RemoteProcess::acceptor_of(self, &stream);
        Some(Box::pin(ResumableStream::new(state, Opener::new(self.clone(), stream, None), None, remote)))
    }

    /// Opens a UDP flow to the endpoint on `node`.
    ///
    /// # Errors
    /// On any error, nothing was sent to the pod.
    pub async fn flow(&self, node: &NodeName, header: StreamHeader) -> Result<Box<dyn Flow>, TunnelFailure> {
        let result = self.opened_flow(node, header).await;
        result.map_err(|kind| {
            self.shared.metrics.failed(node, &kind);
            TunnelFailure { kind, accepted: false }
        })
    }

    async fn opened_flow(&self, node: &NodeName, header: StreamHeader) -> Result<Box<dyn Flow>, TunnelFailureKind> {
        let Opened { shard, slot, speaker, send, receive } = self.open(node, Class::Udp, Some(&header)).await?;
        let (mut writer, mut reader) =
            (FrameWriter::new(send, &slot.link().backlog, CLIENT_GONE), FrameReader::new(receive));
        let gives_up = shard.accept_failure(slot.link());
        let inbox = slot.link().flows.open(&reader);
        let offer = self.resume_options(rand::random(), 0, false);
        writer.queue_opening(Kind::Flow, &header, speaker, StreamOptions::new(Framing::Framed, offer));
        let agreed = await_acceptance(gives_up, &mut writer, &mut reader).await?;
        let stream = offer.zip(agreed.resumable).map(|(ours, theirs)| describe(node, header, speaker, ours, theirs));
        let target = stream.map(|stream| Arc::new(Target { tunnel: self.clone(), stream }));
        Ok(OutboundFlow::new(FlowStream::new(slot, inbox, writer, reader, agreed.framing()), target))
    }
}

pub(super) fn describe(
    node: &NodeName,
    header: StreamHeader,
    speaker: u32,
    ours: Resumable,
    theirs: Resumable,
) -> Description {
    // An identity that was not proven now must not be claimed later.
    let speaker = if speaker == UNSPECIFIED { StreamPrincipal::Unsaid } else { header.speaker };
    let header = StreamHeader { speaker, carriage: None, ..header };
    Description {
        node: node.clone(),
        id: ours.id,
        header,
        is_other_protected: theirs.is_protected,
        of_host: Default::default(),
    }
}

/// Sends the queued header and waits until the receiver accepts.
async fn await_acceptance(
    gives_up: impl Future<Output = TunnelFailureKind>,
    writer: &mut FrameWriter,
    reader: &mut FrameReader,
) -> Result<StreamOptions, TunnelFailureKind> {
    acceptance(await_reply(gives_up, writer, reader).await?)
}

/// Sends the queued header and waits for the receiver's first frame, or for the end of the stream.
pub(super) async fn await_reply(
    gives_up: impl Future<Output = TunnelFailureKind>,
    writer: &mut FrameWriter,
    reader: &mut FrameReader,
) -> Result<Result<Incoming, StreamError>, TunnelFailureKind> {
    timeout(OPENING, writer.flush())
        .await
        .map_err(|_| TunnelFailureKind::Refused(StreamRefusal::Overloaded))?
        .map_err(|error| failure_before_reply(error).kind)?;
    tokio::select! {
        biased;
        reply = reader.next() => Ok(reply),
        kind = gives_up => Err(kind),
    }
}

/// The options that the receiver has agreed to. Any reply but `Accepted` is an error.
pub(super) fn acceptance(reply: Result<Incoming, StreamError>) -> Result<StreamOptions, TunnelFailureKind> {
    let broken = |why: &str| TunnelFailureKind::Broken(why.to_owned());
    match reply {
        Ok(Incoming::Frame(Kind::Accepted, content)) => Ok(StreamOptions::read(&content)),
        Ok(Incoming::Frame(Kind::Refused, content)) => match codec::decode_refusal(content) {
            Ok(refusal) => Err(TunnelFailureKind::Refused(refusal)),
            Err(error) => Err(broken(&error.to_string())),
        },
        Ok(_) => Err(broken("unexpected reply to the stream header")),
        Err(error) => Err(failure_before_reply(error).kind),
    }
}
