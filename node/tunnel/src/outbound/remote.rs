//! Decides how long a stream without a connection waits: until a timeout, or until the other process is known to be gone.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf as _;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_identity::NodeName;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};

use crate::Tunnel;
use crate::metrics::{Lost, ResumeMetrics};
use crate::outbound::open::Opened;
use crate::pool::class::Class;
use crate::pool::peers::{Peer, Presence, PresenceProbe};
use crate::protocol::frame::{CLIENT_GONE, FrameReader, FrameWriter, Incoming, Kind, MALFORMED, StreamError};
use crate::resume::Remote;

/// How often a node is probed while streams wait for it, and how long a probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stream still waits once another process serves the node. The replaced one may be draining, and can resume it.
const REPLACED_GRACE: Duration = Duration::from_secs(2);

/// The process at the other end of a stream.
#[derive(Clone)]
pub(crate) struct RemoteProcess {
    tunnel: Tunnel,
    node: NodeName,
    /// It keeps the node's address, which the directory forgets in a partition.
    peer: Option<Arc<Peer>>,
    instance: u64,
}

impl Remote for RemoteProcess {
    fn given_up(&self) -> BoxFuture<'static, Lost> {
        let gone = timeout(self.tunnel.shared.resume_timeout(), self.clone().gone());
        gone.map(|gone| gone.map_or(Lost::Timeout, |()| Lost::PeerGone)).boxed()
    }

    fn metrics(&self) -> &ResumeMetrics {
        &self.tunnel.metrics().resume
    }
}

impl RemoteProcess {
    pub(crate) fn new(tunnel: &Tunnel, node: &NodeName, instance: u64) -> Box<Self> {
        Box::new(RemoteProcess {
            tunnel: tunnel.clone(),
            node: node.clone(),
            peer: tunnel.shared.peers.get(node),
            instance,
        })
    }

    /// Resolves once the process is known to be gone.
    async fn gone(self) {
        loop {
            match self.presence().await {
                Some(Presence::Absent) => return,
                Some(Presence::Instance(other)) if other != self.instance => return sleep(REPLACED_GRACE).await,
                _ => sleep(PROBE_INTERVAL).await,
            }
        }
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
        writer.queue(Kind::Instance, |_| {});
        writer.finish().await.ok()?;
        match FrameReader::new(receive).next().await {
            Ok(Incoming::Frame(Kind::Instance, mut content)) => content.try_get_u64().ok().map(Presence::Instance),
            Err(StreamError::Reset(MALFORMED)) => Some(Presence::Absent),
            _ => None,
        }
    }
}
