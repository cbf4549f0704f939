//! The peer's connection to the helper, which it opens again whenever it is lost.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::Key;
use meshgate_runtime::drain::{Drain, Phase};
use parking_lot::Mutex;
use socket2::Socket;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::spare_sockets::SpareSockets;
use crate::frame::{FrameReader, FrameWriter};
use crate::network::SocketKind;
use crate::protocol::{NamespaceId, Report, Request, Response, Startable, State, Wanted, now, pod_name};

/// How long the helper may take to hand out a socket.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// The helper reports at least every few seconds. One that is silent for this long has stalled.
const SILENCE: Duration = Duration::from_secs(10);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Requests for sockets that wait to be sent. Further callers wait for room.
const QUEUE: usize = 1024;

type Reply = oneshot::Sender<io::Result<Vec<Socket>>>;
/// The requests that await a response. The socket's buffers bound their number.
type Pending = Mutex<HashMap<u64, Reply>>;

/// What is known of the helper.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Helper {
    /// It has not reported yet.
    #[default]
    Awaited,
    /// It cannot be reached, for this reason.
    Unreachable(String),
    Reported(Arc<Report>),
}

/// Whether this process accepts captured connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accepting {
    No,
    Yes,
    NeverAgain,
}

impl Accepting {
    fn message(self) -> Option<Request> {
        match self {
            Accepting::No => None,
            Accepting::Yes => Some(Request::Heartbeat),
            Accepting::NeverAgain => Some(Request::Leaving),
        }
    }
}

/// The follower's ends of the connection.
pub(super) struct Channels {
    /// The state to send. `None` while this process has no say.
    pub state: watch::Sender<Option<Arc<State>>>,
    /// Each [`Accepting::Yes`] is sent as a heartbeat.
    pub accepting: watch::Sender<Accepting>,
    pub helper: watch::Receiver<Helper>,
    pub opener: Opener,
    /// For [`Request::Start`].
    pub startable: watch::Sender<Option<Startable>>,
}

/// Asks the helper for sockets.
#[derive(Clone, Debug)]
pub(super) struct Opener {
    /// The helper's socket.
    pub path: Arc<Path>,
    requests: mpsc::Sender<Open>,
    spares: Arc<SpareSockets>,
}

struct Open {
    pod: String,
    netns: NamespaceId,
    what: Wanted,
    reply: Reply,
}

impl Opener {
    /// A new socket in a pod. `None` if this process had no descriptor to receive it.
    pub(super) async fn socket(
        &self,
        pod: &Key,
        netns: NamespaceId,
        kind: SocketKind,
        ipv6: bool,
    ) -> io::Result<Option<Socket>> {
        let spares = match (kind == SocketKind::TcpInbound).then(|| self.spares.take(netns, ipv6)) {
            Some(Ok(socket)) => return Ok(Some(socket)),
            Some(Err(spares)) => spares,
            None => 0,
        };
        let mut sockets = self.open(pod, netns, Wanted::Socket { kind, ipv6, spares }).await?.into_iter();
        let socket = sockets.next();
        self.spares.put(netns, ipv6, sockets.collect());
        Ok(socket)
    }

    /// While the helper restarts, the request waits for it.
    pub(super) async fn open(&self, pod: &Key, netns: NamespaceId, what: Wanted) -> io::Result<Vec<Socket>> {
        let pod = pod_name(&pod.namespace, &pod.name);
        let asking = async {
            loop {
                let (reply, response) = oneshot::channel();
                let sent = self.requests.send(Open { pod: pod.clone(), netns, what, reply }).await;
                sent.map_err(|_| io::Error::other("the peer is shutting down"))?;
                // An error means that the connection was lost first.
                if let Ok(response) = response.await {
                    return response;
                }
            }
        };
        let late = |_| io::Error::new(ErrorKind::TimedOut, "the helper does not respond");
        timeout(OPEN_TIMEOUT, asking).await.map_err(late)?
    }
}

/// The task that talks to the helper.
pub struct Connection {
    socket: PathBuf,
    outgoing: Outgoing,
    helper: watch::Sender<Helper>,
    spares: Arc<SpareSockets>,
}

struct Outgoing {
    state: watch::Receiver<Option<Arc<State>>>,
    accepting: watch::Receiver<Accepting>,
    opens: mpsc::Receiver<Open>,
    startable: watch::Receiver<Option<Startable>>,
}

impl Connection {
    pub(super) fn new(socket: PathBuf) -> (Connection, Channels) {
        let (state, accepting) = (watch::channel(None), watch::channel(Accepting::No));
        let (helper, opens) = (watch::channel(Helper::default()), mpsc::channel(QUEUE));
        let startable = watch::Sender::default();
        let outgoing =
            Outgoing { startable: startable.subscribe(), state: state.1, accepting: accepting.1, opens: opens.1 };
        let spares = Arc::default();
        let opener = Opener { path: socket.as_path().into(), requests: opens.0, spares: Arc::clone(&spares) };
        let channels = Channels { state: state.0, accepting: accepting.0, helper: helper.1, opener, startable };
        (Connection { socket, outgoing, helper: helper.0, spares }, channels)
    }

    /// Runs until the end of the drain, because open connections may need further sockets.
    pub async fn run(mut self, drain: Drain) {
        let spares = Arc::clone(&self.spares);
        let reconnecting = async {
            loop {
                let Err(error) = self.converse().await;
                let advice = match error.kind() {
                    ErrorKind::PermissionDenied => "set its --user to the user and group of this peer",
                    _ => "check that `meshgate helper` runs on this node",
                };
                let problem = format!("cannot reach the helper at {}: {error}; {advice}", self.socket.display());
                announce(&self.helper, Helper::Unreachable(problem));
                sleep(RECONNECT_DELAY).await;
            }
        };
        tokio::select! {
            () = reconnecting => {}
            () = spares.close_idle() => {}
            () = drain.reached(Phase::Cut) => {}
        }
    }

    async fn converse(&mut self) -> io::Result<Infallible> {
        let stream = UnixStream::connect(&self.socket).await?;
        let pending = Pending::default();
        tokio::select! {
            failed = self.outgoing.send(&stream, &pending) => failed,
            failed = receive(&stream, &pending, &self.helper) => failed,
        }
    }
}

impl Outgoing {
    async fn send(&mut self, stream: &UnixStream, pending: &Pending) -> io::Result<Infallible> {
        self.accepting.mark_changed();
        self.state.mark_changed();
        self.startable.mark_changed();
        write(stream, &Request::Watch).await?;
        let mut id = 0;
        loop {
            // The heartbeat goes first, or a restarted helper would let permissive pods fall back for a moment.
            let request = tokio::select! {
                biased;
                Ok(()) = self.accepting.changed() => self.accepting.borrow_and_update().message(),
                Ok(()) = self.state.changed() => {
                    self.state.borrow_and_update().as_deref().cloned().map(|state| Request::State { sent: now(), state })
                }
                Ok(()) = self.startable.changed() => {
                    self.startable.borrow_and_update().clone().map(Request::Start)
                }
                Some(Open { pod, netns, what, reply }) = self.opens.recv() => (!reply.is_closed()).then(|| {
                    id += 1;
                    pending.lock().insert(id, reply);
                    Request::Open { id, pod, netns, what }
                }),
                else => return Err(io::Error::other("the peer is shutting down")),
            };
            if let Some(request) = request {
                write(stream, &request).await?;
            }
        }
    }
}

async fn write(stream: &UnixStream, request: &Request) -> io::Result<()> {
    let mut writer = FrameWriter::new(request, &[])?;
    stream.async_io(Interest::WRITABLE, || writer.write(stream)).await
}

async fn receive(stream: &UnixStream, pending: &Pending, helper: &watch::Sender<Helper>) -> io::Result<Infallible> {
    let mut reader = FrameReader::default();
    loop {
        let reading = timeout(SILENCE, stream.async_io(Interest::READABLE, || reader.read(stream)));
        let frame = reading.await.map_err(|_| io::Error::new(ErrorKind::TimedOut, "it does not respond"))??;
        match frame.parse()? {
            Response::Done { id, problem } => {
                let Some(reply) = pending.lock().remove(&id) else { continue };
                let sockets = frame.descriptors.into_iter().map(Socket::from).collect();
                // If the caller has given up, the sockets are closed.
                let _ = reply.send(problem.map_or(Ok(sockets), |problem| Err(io::Error::other(problem))));
            }
            Response::Report(report) => announce(helper, Helper::Reported(Arc::new(report))),
            Response::NoState => announce(helper, Helper::Awaited),
            Response::Callers(_) | Response::Connections { .. } | Response::Unknown => {}
        }
    }
}

fn announce(helper: &watch::Sender<Helper>, news: Helper) {
    if *helper.borrow() != news {
        helper.send_replace(news);
    }
}
