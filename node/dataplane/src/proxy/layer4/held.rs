//! Connects a session while its client's SYN is held, so that the client's `connect` gets the server's response.

use std::sync::Arc;

use meshgate_ambient::network::Steering;
use meshgate_ambient::peer::CapturedPod;
use meshgate_core::table::Denial;
use meshgate_http::relay::{PodStream, RelayedBytes, ResetOnDrop};
use meshgate_runtime::migration::Arrival;

use super::connect::{ConnectError, Established, PodConnection};
use super::saved::Adoption;
use super::session::Layer4Session;
use crate::proxy::reason::{DENIED_BY_PEER, STRICT_NO_TUNNEL};
use crate::proxy::state::context::LocalState;
use crate::proxy::upstream::failure::Failure;

/// What the client is told if no server has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotConnected {
    /// The server or a policy has refused.
    Refused,
    /// Nothing, so that its kernel sends the SYN again.
    NoResponse,
    /// Whatever this endpoint responds over the pod network.
    Passed(Steering),
}

/// A session whose server has accepted. Dropping it resets the server's connection.
pub(crate) struct ConnectedSession {
    session: Layer4Session,
    established: Established,
}

impl Layer4Session {
    /// `is_new_denial` is asked after a silent denial. Only the first for a connection is counted and logged.
    pub(crate) async fn connect_first(
        mut self,
        may_pass: bool,
        is_new_denial: impl FnOnce() -> bool,
    ) -> Result<ConnectedSession, NotConnected> {
        let is_uncertified = self.pod.as_ref().is_some_and(|pod| self.local.context().pods.is_uncertified(&pod.key));
        let error = match self.connect(may_pass).await {
            Ok(established) => return Ok(ConnectedSession { session: self, established }),
            Err(error) => error,
        };
        self.ends(error.reason(), RelayedBytes::default());
        self.is_repetition = matches!(error, ConnectError::NoResponse(Failure::Denied(_))) && !is_new_denial();
        if let ConnectError::Passed(steering) = error {
            return Err(NotConnected::Passed(steering));
        }
        let lacks_identity = is_uncertified && matches!(error, ConnectError::Failed(Failure::Denied(DENIED_BY_PEER)));
        Err(if is_temporary(&error) || lacks_identity { NotConnected::NoResponse } else { NotConnected::Refused })
    }
}

impl ConnectedSession {
    /// Continues another process's connection, and returns it with the client's socket. `pod` is the client's.
    pub(crate) async fn adopt(
        local: &Arc<LocalState>,
        adoption: Box<Adoption>,
        pod: Option<&Arc<CapturedPod>>,
    ) -> Option<(ConnectedSession, ResetOnDrop)> {
        let Adoption { session, arrival: Arrival { saved, sockets, reply, .. }, migration } = *adoption;
        let mut sockets = sockets.into_iter().map_while(|socket| ResetOnDrop::adopt(socket).ok());
        let client = sockets.next()?;
        let server = match saved.stream {
            Some(_) => PodConnection::Tunnel(local.context().remote.adopt_end(&saved)?),
            None => PodConnection::Direct(PodStream::Plain(sockets.next()?)),
        };
        reply.accept()?;
        let (session, next) = session.restore(local, migration, pod).await;
        let permit = session.permit(&next);
        let established = Established { pod: server, permit, in_flight: next.in_flight, saved: Some(Box::new(saved)) };
        Some((ConnectedSession { session, established }, client))
    }

    /// Whether the server is reached without a socket of its own.
    pub(crate) fn is_tunnelled(&self) -> bool {
        matches!(self.established.pod, PodConnection::Tunnel(_))
    }

    /// Copies bytes in both directions until the connection ends.
    pub(crate) async fn relay(mut self, mut client: ResetOnDrop) {
        if self.session.relay_established(self.established, &mut client).await {
            client.ended();
        }
    }
}

/// Whether the mesh itself or the network is the cause.
fn is_temporary(error: &ConnectError) -> bool {
    match error {
        ConnectError::LowMemory | ConnectError::NoResponse(_) => true,
        ConnectError::Failed(Failure::Denied(reason)) => [STRICT_NO_TUNNEL, Denial::UnknownPod.name()].contains(reason),
        ConnectError::Failed(failure) => matches!(failure, Failure::Overloaded | Failure::PeerOverloaded),
        ConnectError::Lookup(_) | ConnectError::UnusableTls | ConnectError::Passed(_) => false,
    }
}
