//! Decides how long a stream without a connection waits: until a timeout, or until its other end is known to be gone.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_identity::NodeName;
use parking_lot::Mutex;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};

use crate::Tunnel;
use crate::metrics::{Lost, ResumeMetrics};
use crate::outbound::open::Opened;
use crate::pool::class::Class;
use crate::pool::peers::{Peer, Presence, PresenceProbe};
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, MALFORMED, StreamError};
use crate::resume::{Description, Remote};

/// How often a node is probed while streams wait for it, and how long a probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before the first probe. Most streams have resumed by then.
const FIRST_PROBE_DELAY: Duration = Duration::from_millis(250);

/// The probes in a row that must find the opening node without waiting streams. It may notice an outage later than this one.
const IDLE_PROBES: u32 = 4;

/// The streams that this process has opened and tries to resume, by the node at their other end.
#[derive(Default)]
pub(crate) struct WaitingOpeners(Mutex<HashMap<NodeName, Weak<()>>>);

impl WaitingOpeners {
    /// Counts a stream until the result is dropped.
    fn add(&self, node: &NodeName) -> Arc<()> {
        let mut all = self.0.lock();
        all.get(node).and_then(Weak::upgrade).unwrap_or_else(|| {
            let first = Arc::new(());
            all.retain(|_, streams| streams.strong_count() > 0);
            all.insert(node.clone(), Arc::downgrade(&first));
            first
        })
    }

    pub(crate) fn has(&self, node: &NodeName) -> bool {
        self.0.lock().get(node).is_some_and(|streams| streams.strong_count() > 0)
    }
}

/// Tells whether the pod at the other end of a stream has left the routing table.
pub(crate) type IsPodGone = Arc<dyn Fn() -> bool + Send + Sync>;

/// The process at the other end of a stream.
#[derive(Clone)]
pub(crate) struct RemoteProcess {
    tunnel: Tunnel,
    node: NodeName,
    /// It keeps the node's address, which the directory forgets in a partition.
    peer: Option<Arc<Peer>>,
    /// Whether that end may come back after its process has died.
    is_protected: bool,
    /// Whether it is up to that end to resume. Otherwise the attempts of this one find out whether it still exists.
    is_opener: bool,
    /// Set for a request. A relay tells its stream by itself.
    pub is_pod_gone: Option<IsPodGone>,
}

impl Remote for RemoteProcess {
    fn given_up(&self) -> BoxFuture<'static, Lost> {
        let gone = timeout(self.tunnel.shared.resume_timeout(), self.clone().gone());
        gone.map(|gone| gone.unwrap_or(Lost::Timeout)).boxed()
    }

    fn shutting_down(&self) -> BoxFuture<'static, ()> {
        self.tunnel.migration().shutting_down().boxed()
    }

    fn metrics(&self) -> &ResumeMetrics {
        &self.tunnel.metrics().resume
    }
}

impl RemoteProcess {
    pub(crate) fn acceptor_of(tunnel: &Tunnel, stream: &Description) -> Box<Self> {
        Box::new(RemoteProcess {
            tunnel: tunnel.clone(),
            node: stream.node.clone(),
            peer: tunnel.shared.peers.get(&stream.node),
            is_protected: stream.is_other_protected,
            is_opener: false,
            is_pod_gone: None,
        })
    }

    pub(crate) fn opener_of(tunnel: &Tunnel, stream: &Description) -> Box<Self> {
        let mut remote = RemoteProcess::acceptor_of(tunnel, stream);
        remote.is_opener = true;
        remote
    }

    /// Resolves once the other end is known to be gone.
    async fn gone(self) -> Lost {
        let _waiting = (!self.is_opener).then(|| self.tunnel.shared.waiting_openers.add(&self.node));
        sleep(FIRST_PROBE_DELAY).await;
        let mut idle_probes = 0;
        while idle_probes < IDLE_PROBES {
            idle_probes = match self.presence().await {
                Some(Presence::Unsupported) => break,
                Some(Presence::Absent) if !self.is_protected => break,
                Some(Presence::Idle) if self.is_opener => idle_probes + 1,
                _ => 0,
            };
            sleep(PROBE_INTERVAL).await;
            if self.is_pod_gone.as_ref().is_some_and(|is_gone| is_gone()) {
                return Lost::PodGone;
            }
        }
        Lost::PeerGone
    }

    /// `None` if the node does not respond.
    async fn presence(&self) -> Option<Presence> {
        let peer = self.peer.clone().or_else(|| self.tunnel.shared.peers.get(&self.node))?;
        let asked = Instant::now();
        let mut last = peer.presence.lock().await;
        if let Some(probe) = last.as_ref().filter(|probe| probe.started + PROBE_INTERVAL > asked) {
            return probe.presence;
        }
        let started = Instant::now();
        let presence = timeout(PROBE_INTERVAL, Box::pin(self.probe(peer.address))).await.ok().flatten();
        last.insert(PresenceProbe { started, presence }).presence
    }

    async fn probe(&self, address: SocketAddr) -> Option<Presence> {
        let source = SocketAddr::new(self.tunnel.shared.config.dial_from, 0);
        let socket = if source.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.ok()?;
        socket.bind(source).ok()?;
        let refused = async {
            socket.connect(address).await.err().filter(|error| error.kind() == ErrorKind::ConnectionRefused)?;
            // A firewall may reject TCP and let UDP pass.
            sleep(PROBE_INTERVAL / 2).await;
            Some(Presence::Absent)
        };
        tokio::select! {
            Some(presence) = refused => Some(presence),
            Some(presence) = self.ask() => Some(presence),
            else => None,
        }
    }

    async fn ask(&self) -> Option<Presence> {
        let Opened { slot, send, receive, .. } = self.tunnel.open(&self.node, Class::Http, None).await.ok()?;
        let mut writer = FrameWriter::new(send, &slot.link().backlog, CLIENT_GONE);
        writer.queue(Kind::Presence, |_| {});
        writer.finish().await.ok()?;
        match FrameReader::new(receive).next().await {
            Ok(Incoming::Frame(Kind::Presence, content)) if content.starts_with(&[0]) => Some(Presence::Idle),
            Ok(Incoming::Frame(Kind::Presence, _)) => Some(Presence::Waiting),
            Err(StreamError::Reset(MALFORMED)) => Some(Presence::Unsupported),
            _ => None,
        }
    }
}
