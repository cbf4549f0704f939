//! The opening end of a UDP flow. It follows the other end to that node's next process.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, OptionFuture};
use meshgate_core::resume::Status;
use meshgate_http::relay::{FLOW_OVERLAP, Flow, FlowMessage, receive_payload};
use meshgate_runtime::migration::Saved;
use tokio::time::{Sleep, sleep, timeout};

use super::resume::{Failure, Target, longer};
use crate::Tunnel;
use crate::pool::class::Class;
use crate::pool::peers::Slot;
use crate::protocol::flow::{FlowEnd, FlowEvent, Inbox};
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Kind, StreamError};
use crate::protocol::options::Framing;
use crate::resume::{Attachment, FlowEnds};

/// How long a flow tries to resume while it has no stream. It is below the time that a transfer may take.
const RESUME_TIMEOUT: Duration = Duration::from_millis(1500);

/// The stream of a flow, and what counts it against its connection.
pub(super) struct FlowStream {
    end: FlowEnd,
    slot: Slot,
}

impl FlowStream {
    pub(super) fn new(slot: Slot, inbox: Inbox, writer: FrameWriter, reader: FrameReader, framing: Framing) -> Self {
        FlowStream { end: FlowEnd::new(slot.link().connection.clone(), inbox, writer, reader, framing), slot }
    }
}

pub(super) struct OutboundFlow {
    ends: FlowEnds,
    /// That of the current stream.
    slot: Slot,
    /// `None` if the other peer cannot resume it.
    target: Option<Arc<Target>>,
    resuming: Option<BoxFuture<'static, Option<FlowStream>>>,
    /// Why the stream has ended, while `resuming` may still replace it.
    ended: Option<StreamError>,
    /// Set if both ends have moved. No new stream then replaces the one between the old processes, so this end closes it.
    closing: Option<Pin<Box<Sleep>>>,
}

impl OutboundFlow {
    pub(super) fn new(stream: FlowStream, target: Option<Arc<Target>>) -> Box<Self> {
        let mut ends = FlowEnds::default();
        ends.switch_to(stream.end);
        Box::new(OutboundFlow { ends, slot: stream.slot, target, resuming: None, ended: None, closing: None })
    }

    /// It tries for as long as the old stream lasts.
    fn follow(&mut self) {
        let Some(target) = self.target.clone() else { return };
        let pause = self.ends.time_until_room();
        self.resuming.get_or_insert_with(|| Box::pin(resume(target, pause)));
    }

    async fn next(&mut self) -> Result<FlowMessage, StreamError> {
        loop {
            // Until a stream is used, dropping it leaves the flow to an earlier one.
            self.ends.current.iter_mut().for_each(|end| end.writer.set_drop_code(CLIENT_GONE));
            tokio::select! {
                biased;
                Some(resumed) = OptionFuture::from(self.resuming.as_mut()) => {
                    self.resuming = None;
                    match (resumed, self.ended.take()) {
                        (Some(stream), _) => {
                            self.ends.switch_to(stream.end);
                            self.slot = stream.slot;
                        }
                        (None, Some(error)) => return Err(error),
                        (None, None) => {}
                    }
                }
                Some(()) = OptionFuture::from(self.closing.as_mut()) => {
                    self.closing = None;
                    self.ends.current.iter_mut().for_each(FlowEnd::close);
                }
                event = self.ends.next(), if self.ended.is_none() => match event {
                    Ok(FlowEvent::Message(message)) => return Ok(message),
                    Ok(FlowEvent::Moved) if self.ends.has_moved() => self.closing = Some(Box::pin(sleep(FLOW_OVERLAP))),
                    Ok(FlowEvent::Moved) => self.follow(),
                    Err(error) => self.stream_ended(error)?,
                },
            }
        }
    }

    /// Gives the flow a last chance, since the end of the old stream may overtake the acceptance of the new one.
    fn stream_ended(&mut self, error: StreamError) -> Result<(), StreamError> {
        let Some(resuming) = self.resuming.take() else { return Err(error) };
        self.resuming = Some(Box::pin(async { timeout(RESUME_TIMEOUT, resuming).await.ok()? }));
        self.ended = Some(error);
        Ok(())
    }
}

impl Tunnel {
    /// Takes over a flow that another process of this node has opened. Returns `None` if the other node does not agree.
    pub async fn adopt_flow(&self, saved: &Saved) -> Option<Box<dyn Flow>> {
        let target = Arc::new(Target { tunnel: self.clone(), stream: self.resumable_stream(saved)? });
        let stream = timeout(RESUME_TIMEOUT, Box::pin(resume(Arc::clone(&target), Duration::ZERO))).await.ok()??;
        Some(OutboundFlow::new(stream, Some(target)))
    }
}

/// A flow has no positions. Its attempts need no order, because the other end waits to see which stream is used.
async fn resume(target: Arc<Target>, mut pause: Duration) -> Option<FlowStream> {
    loop {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        match attempt(&target).await {
            Ok(stream) => return Some(stream),
            Err(Failure::Lost(_)) => return None,
            Err(_) => pause = longer(pause),
        }
    }
}

async fn attempt(target: &Target) -> Result<FlowStream, Failure> {
    let candidate = target.open(Class::Udp, None).await.ok_or(Failure::Temporary)?;
    // Replies may overtake the acceptance.
    let inbox = candidate.link.flows.open(&candidate.attachment.reader);
    let (candidate, _) = candidate.resume(target.stream.id, 0, Status::default()).await?;
    let Attachment { mut writer, reader, slot, .. } = *candidate.attachment;
    // It is written once the stream is used. Until then the other end replies on the old one.
    writer.queue(Kind::Moved, |_| {});
    Ok(FlowStream::new(slot.ok_or(Failure::Temporary)?, inbox, writer, reader, Framing::Framed))
}

impl Flow for OutboundFlow {
    fn send(&mut self, datagram: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.send_message(datagram.into())
    }

    fn receive(&mut self) -> BoxFuture<'_, io::Result<Bytes>> {
        receive_payload(self)
    }

    fn send_message(&mut self, message: FlowMessage) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            match self.ends.put(message) {
                Err(error) if self.resuming.is_none() => Err(io::Error::other(error)),
                // The reader reports the end of a stream that may still be replaced.
                _ => Ok(()),
            }
        })
    }

    fn receive_message(&mut self) -> BoxFuture<'_, io::Result<FlowMessage>> {
        Box::pin(async move {
            self.next().await.map_err(|error| match error {
                // A peer of version 0.2.0 reports a closed port with the reset.
                StreamError::UpstreamBroke { .. } | StreamError::UpstreamFailed => {
                    io::Error::new(io::ErrorKind::ConnectionRefused, error)
                }
                error => io::Error::other(error),
            })
        })
    }

    fn save(&mut self, saved: &mut Saved) -> Option<Vec<OwnedFd>> {
        let target = self.target.as_ref().filter(|_| self.resuming.is_none())?;
        // No new connection reaches a replaced process, so that end must move first. Or it has become active again.
        if self.slot.link().is_replaced() {
            self.follow();
            return None;
        }
        saved.stream = Some(target.stream.encode());
        Some(Vec::new())
    }

    fn moved(&mut self) {
        self.target = None;
        self.ends.mark_moved();
    }
}
