//! The end that opened a stream. It resumes the stream when its connection fails, goes silent, or is a needless fallback.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_core::resume::{Status, StreamState};
use meshgate_identity::WorkloadCertificate;
use tokio::time::{sleep, timeout};

use crate::metrics::Lost;
use crate::outbound::open::Opened;
use crate::pool::class::Class;
use crate::pool::peers::Link;
use crate::principals::UNSPECIFIED;
use crate::protocol::codec;
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, MALFORMED, MOVED, StreamError};
use crate::protocol::resume::{ResumeRequest, decode_status};
use crate::resume::{Attachment, Change, Description, Role};
use crate::{StreamPrincipal, StreamRefusal, Tunnel};

/// The pause after a failed attempt. It doubles with each.
const FIRST_RETRY: Duration = Duration::from_millis(10);
const MAX_RETRY: Duration = Duration::from_millis(250);
/// How long an attempt waits for its reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// What an attempt needs to know of a stream.
pub(super) struct Target {
    pub tunnel: Tunnel,
    pub stream: Description,
}

/// A QUIC stream on which to resume.
pub(super) struct Candidate {
    pub attachment: Box<Attachment>,
    speaker: u32,
    pub link: Arc<Link>,
}

/// Why an attempt has failed.
pub(super) enum Failure {
    /// Another attempt may succeed.
    Temporary,
    /// The stream is with another process of that node, or on its way from one.
    Elsewhere,
    Lost(Lost),
}

enum Step {
    /// The attachment stays in use meanwhile.
    Searching(BoxFuture<'static, Candidate>),
    Resuming(BoxFuture<'static, Result<(Candidate, Status), Failure>>),
    /// Only the current connection leads to the process that has the stream.
    Staying,
}

pub(crate) struct Opener {
    target: Arc<Target>,
    class: Class,
    /// The connection of the attachment, unless that has failed.
    link: Option<Arc<Link>>,
    /// The one that was proven there. This node has no other once the client's last pod is gone.
    certificate: Option<Arc<WorkloadCertificate>>,
    step: Step,
    pause: Duration,
}

impl Opener {
    /// A stream that has come from another process has no link.
    pub(crate) fn new(tunnel: Tunnel, stream: Description, link: Option<Arc<Link>>) -> Self {
        let target = Arc::new(Target { tunnel, stream });
        let class = link.as_ref().map_or(Class::Tcp, |link| link.class);
        let mut opener = Opener { target, class, link, certificate: None, step: Step::Staying, pause: Duration::ZERO };
        opener.search(opener.link.clone());
        opener
    }

    fn search(&mut self, current: Option<Arc<Link>>) {
        let search = search(Arc::clone(&self.target), self.class, current, self.certificate.clone(), self.pause);
        self.step = Step::Searching(search.boxed());
    }

    fn retry(&mut self) {
        self.pause = longer(self.pause);
        self.search(self.link.clone());
    }
}

impl Role for Opener {
    fn poll_change(&mut self, cx: &mut Context<'_>, state: &mut StreamState) -> Result<Change, Lost> {
        loop {
            match &mut self.step {
                Step::Staying => return Ok(Change::None),
                Step::Searching(search) => {
                    let Poll::Ready(mut candidate) = search.poll_unpin(cx) else { return Ok(Change::None) };
                    // The other end may have switched already when this one ends the stream.
                    candidate.attachment.writer.set_drop_code(CLIENT_GONE);
                    let (attempt, status) = state.begin_resume();
                    self.step = Step::Resuming(candidate.resume(self.target.stream.id, attempt, status).boxed());
                }
                Step::Resuming(resumed) => match resumed.poll_unpin(cx) {
                    Poll::Pending => return Ok(Change::Paused),
                    Poll::Ready(Ok((Candidate { attachment, link, .. }, status))) => {
                        state.finish_resume(status, attachment.window()).map_err(|_| Lost::Malformed)?;
                        self.link = Some(link);
                        self.pause = Duration::ZERO;
                        self.search(self.link.clone());
                        return Ok(Change::Resumed(attachment));
                    }
                    Poll::Ready(Err(Failure::Temporary)) => self.retry(),
                    Poll::Ready(Err(Failure::Elsewhere)) if self.link.as_ref().is_none_or(|it| it.silent()) => {
                        self.retry()
                    }
                    Poll::Ready(Err(Failure::Lost(lost))) if self.link.is_none() => return Err(lost),
                    Poll::Ready(Err(_)) => self.step = Step::Staying,
                },
            }
        }
    }

    fn interrupted(&mut self) {
        self.certificate = self.link.take().and_then(|link| self.target.proven_on(&link));
        self.pause = Duration::ZERO;
        self.search(None);
    }

    fn describe(&self) -> Bytes {
        self.target.stream.encode()
    }

    fn prepare_to_move(&mut self) -> bool {
        if matches!(self.step, Step::Resuming(_)) {
            return false;
        }
        // No new connection reaches a replaced process, so that end must move first. Or it has become active again.
        let is_out_of_reach = self.link.as_ref().is_some_and(|link| link.is_replaced());
        if is_out_of_reach {
            self.search(None);
        }
        !is_out_of_reach
    }
}

pub(super) fn longer(pause: Duration) -> Duration {
    (pause * 2).clamp(FIRST_RETRY, MAX_RETRY)
}

/// Resolves once the stream should leave its connection, if it has one, and a better one has room.
async fn search(
    target: Arc<Target>,
    class: Class,
    current: Option<Arc<Link>>,
    mut certificate: Option<Arc<WorkloadCertificate>>,
    mut pause: Duration,
) -> Candidate {
    loop {
        if !pause.is_zero() {
            Box::pin(sleep(pause)).await;
        }
        if let Some(link) = &current {
            link.left_by_streams().await;
            certificate = target.proven_on(link);
        }
        let is_better =
            |found: &Candidate| current.as_ref().is_none_or(|it| it.should_be_left() && !found.link.should_be_left());
        // Boxed, because every stream holds this future.
        if let Some(candidate) = Box::pin(target.open(class, certificate.as_ref())).await.filter(is_better) {
            return candidate;
        }
        pause = longer(pause);
    }
}

impl Target {
    fn proven_on(&self, link: &Link) -> Option<Arc<WorkloadCertificate>> {
        let StreamPrincipal::Pod(account) = &self.stream.header.speaker else { return None };
        link.proven.by_account.load().get(account).map(|proof| Arc::clone(&proof.certificate))
    }

    /// `earlier` proves the client's identity if this node has no certificate for it.
    pub(super) async fn open(&self, class: Class, earlier: Option<&Arc<WorkloadCertificate>>) -> Option<Candidate> {
        let Description { node, header, .. } = &self.stream;
        let Opened { slot, speaker, send, receive, .. } =
            self.tunnel.reopen(node, class, Some(header), earlier).await.ok()?;
        let link = Arc::clone(slot.link());
        let writer = FrameWriter::new(send, &link.backlog, MOVED);
        let attachment = Box::new(Attachment::on_slot(writer, FrameReader::new(receive), slot));
        // The certificate may still come, as after a restart.
        let lacks_proof =
            speaker == UNSPECIFIED && header.speaker != StreamPrincipal::Unsaid && link.proven.is_supported();
        (!lacks_proof).then_some(Candidate { attachment, speaker, link })
    }
}

impl Candidate {
    pub(super) async fn resume(
        mut self,
        id: u64,
        attempt: u64,
        status: Status,
    ) -> Result<(Candidate, Status), Failure> {
        let request = ResumeRequest { id, attempt, speaker: self.speaker, status };
        let status = timeout(REPLY_TIMEOUT, exchange(&mut self.attachment, request)).await;
        self.attachment.writer.set_drop_code(MOVED);
        Ok((self, status.unwrap_or(Err(Failure::Temporary))?))
    }
}

async fn exchange(attachment: &mut Attachment, request: ResumeRequest) -> Result<Status, Failure> {
    let Attachment { writer, reader, .. } = attachment;
    writer.queue(Kind::Resume, |buffer| request.encode(buffer));
    writer.flush().await.map_err(|_| Failure::Temporary)?;
    match reader.next().await {
        Ok(Incoming::Frame(Kind::Accepted, content)) => {
            decode_status(&content).map_err(|_| Failure::Lost(Lost::Malformed))
        }
        Ok(Incoming::Frame(Kind::Refused, content)) => Err(match codec::decode_refusal(content) {
            Ok(StreamRefusal::Denied) => Failure::Lost(Lost::Denied),
            Ok(StreamRefusal::Overloaded) => Failure::Temporary,
            Ok(StreamRefusal::Draining) => Failure::Elsewhere,
            _ => Failure::Lost(Lost::Unknown),
        }),
        Ok(_) => Err(Failure::Lost(Lost::Malformed)),
        // A released version has taken over the node.
        Err(StreamError::Reset(MALFORMED)) => Err(Failure::Lost(Lost::Unknown)),
        Err(_) => Err(Failure::Temporary),
    }
}
