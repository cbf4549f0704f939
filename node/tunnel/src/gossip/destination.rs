//! Sends gossip to one address: dials it, replaces a connection that stays silent, and backs off while dials time out.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use meshgate_runtime::timer;
use quinn::Connection;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::silence::{Silence, sleep_unstarved};
use super::{GossipSender, MESSAGE_TIMEOUT, send};
use crate::liveness::TICK;
use crate::revocation::close_when_revoked;
use crate::socket::endpoint::{CONNECT_TIMEOUT, SERVER_NAME, Underlay, gossip_client_config};
use crate::socket::tcp::{self, Carrier};

/// The time without a message after which an address and its connection are forgotten.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before an unreachable address is dialled again.
const RETRY: Duration = Duration::from_millis(200);
/// Head start of UDP before TCP is dialled in parallel.
const UDP_FIRST: Duration = Duration::from_millis(600);
/// Lifetime of a connection over TCP, after which UDP is tried again.
const TCP_LIFETIME: Duration = Duration::from_secs(30);
/// The limit of [`Destination::backoff`]. More would delay the end of a partition.
const MAX_BACKOFF: u32 = 3;

struct Dialled {
    connection: Connection,
    /// `None` over UDP.
    carrier: Option<Carrier>,
}

/// Why a connection is no longer used.
enum End {
    Idle,
    Closed,
    Replaced(Box<Dialled>),
}

pub(super) struct Destination {
    sender: GossipSender,
    to: SocketAddr,
    silence: Silence,
    /// How many times longer than usual a dial may take. A starved peer finishes a slow handshake, but not one that
    /// keeps starting again.
    backoff: u32,
}

impl Destination {
    pub(super) fn new(sender: GossipSender, to: SocketAddr) -> Self {
        Destination { sender, to, silence: Silence::default(), backoff: 1 }
    }

    /// Sends the messages until none has come for [`IDLE_TIMEOUT`].
    pub(super) async fn run(mut self, mut messages: Receiver<Bytes>) {
        while let Ok(Some(first)) = timeout(IDLE_TIMEOUT, messages.recv()).await {
            let Some(mut dialled) = self.dial().await else {
                sleep(RETRY).await;
                while messages.try_recv().is_ok() {}
                continue;
            };
            let mut first = Some(first);
            loop {
                match self.use_connection(dialled, first.take(), &mut messages).await {
                    End::Idle => return,
                    End::Closed => break,
                    End::Replaced(next) => dialled = *next,
                }
            }
        }
    }

    async fn use_connection(&mut self, dialled: Dialled, first: Option<Bytes>, messages: &mut Receiver<Bytes>) -> End {
        let Dialled { connection, carrier } = dialled;
        let revoked = close_when_revoked(connection.clone(), self.sender.dialler.config.identity.trust().clone());
        self.silence.reset(connection.rtt());
        let sending = async {
            tokio::select! {
                end = self.send_all(&connection, first, messages) => end,
                _ = connection.closed() => End::Closed,
                () = revoked => End::Closed,
            }
        };
        match carrier {
            None => sending.await,
            Some(mut carrier) => {
                timeout(TCP_LIFETIME, carrier.drive(sending)).await.ok().flatten().unwrap_or(End::Closed)
            }
        }
    }

    async fn send_all(
        &mut self,
        connection: &Connection,
        mut next: Option<Bytes>,
        messages: &mut Receiver<Bytes>,
    ) -> End {
        let (mut tick, mut used) = (timer::every(TICK), Instant::now());
        loop {
            if let Some(message) = next.take() {
                used = Instant::now();
                if !self.silence.is_counting() {
                    tick = timer::every(TICK);
                }
                self.silence.sending(connection.rtt(), used);
                if !matches!(timeout(MESSAGE_TIMEOUT, send(connection, self.sender.me, message)).await, Ok(Some(()))) {
                    self.sender.metrics.gossip_dropped.inc();
                    return End::Closed;
                }
            }
            tokio::select! {
                biased;
                message = messages.recv() => match message {
                    Some(message) => next = Some(message),
                    None => return End::Idle,
                },
                () = sleep_until(used + IDLE_TIMEOUT) => return End::Idle,
                due = tick.tick(), if self.silence.is_counting() => {
                    if self.silence.tick(connection.rtt(), due, Instant::now())
                        && let Some(end) = self.replace(connection).await
                    {
                        return end;
                    }
                }
            }
        }
    }

    /// Dials a replacement for a silent connection. Returns `None` to keep the connection, because its silence has ended or
    /// the dial has timed out too.
    async fn replace(&mut self, connection: &Connection) -> Option<End> {
        let silent_round_trip = connection.rtt();
        let heard = async {
            while connection.rtt() == silent_round_trip {
                sleep(TICK).await;
            }
        };
        let dialled = tokio::select! {
            dialled = self.dial() => dialled,
            () = heard => None,
        };
        if self.silence.has_ended(connection.rtt(), Instant::now()) {
            return None;
        }
        self.silence.pause();
        match dialled {
            Some(dialled) => Some(End::Replaced(Box::new(dialled))),
            None if self.backoff == 1 => Some(End::Closed),
            None => None,
        }
    }

    /// Connects over UDP, or over TCP if UDP is slow or fails.
    async fn dial(&mut self) -> Option<Dialled> {
        let mut is_refused = false;
        let dialled = {
            let tcp = async {
                sleep_unstarved(UDP_FIRST * self.backoff).await;
                let started = Instant::now();
                let dialled = self.dial_tcp().await;
                is_refused = started.elapsed() < CONNECT_TIMEOUT;
                dialled
            };
            let (mut udp, mut tcp) = (pin!(self.dial_udp()), pin!(tcp));
            tokio::select! {
                biased;
                Some(dialled) = &mut udp => Some(dialled),
                Some(dialled) = &mut tcp => Some(dialled),
                else => None,
            }
        };
        self.sender.metrics.dialled(match &dialled {
            Some(Dialled { carrier: None, .. }) => "gossip",
            Some(_) => "gossip_tcp",
            None => "gossip_failed",
        });
        // Where no process listens, a dial costs little, and the next process should be found soon.
        self.backoff = if dialled.is_some() || is_refused { 1 } else { MAX_BACKOFF.min(self.backoff + 1) };
        dialled
    }

    async fn dial_udp(&self) -> Option<Dialled> {
        let dialler = &self.sender.dialler;
        let client = gossip_client_config(&dialler.config, Underlay::Udp).ok()?;
        let connecting = dialler.endpoint.connect_with(client, self.to, SERVER_NAME).ok()?;
        tokio::select! {
            connected = connecting => Some(Dialled { connection: connected.ok()?, carrier: None }),
            () = sleep_unstarved(CONNECT_TIMEOUT * self.backoff) => None,
        }
    }

    async fn dial_tcp(&self) -> Option<Dialled> {
        let dialler = &self.sender.dialler;
        let client = gossip_client_config(&dialler.config, Underlay::Tcp).ok()?;
        let (connection, carrier) = tcp::dial(&dialler.config, &dialler.tls, None, self.to, client).await.ok()?;
        Some(Dialled { connection, carrier: Some(carrier) })
    }
}
