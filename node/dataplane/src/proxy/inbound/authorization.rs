//! Authorizes streams that other nodes open to pods of this node.
//!
//! A pod's identity is verified against the table that the leader signed. Any other source rests only on the claim of
//! the sending node, which may be compromised. Such a stream gets the rights of the Gateways that route to the pod or,
//! if there are none, the rights of a node.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body::{Frame, SizeHint};
use meshgate_core::snapshot::{Frontend, SnapshotId, Transport};
use meshgate_core::table::{Flow, Permission, Table};
use meshgate_http::{Body, BodyError};
use meshgate_tunnel::{Revocation, Revoked};

use super::recent_routes::RecentRoutes;
use super::source::Source;
use crate::proxy::policy::authorization::{ActiveStream, Initiator, Leg, PolicyRequest, VerdictCache};
use crate::proxy::policy::permits::Permits;
use crate::proxy::policy::revocation::RevocationWatch;
use crate::proxy::state::context::ProxyContext;

/// A stream from another node to a pod of this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InboundStream<'a> {
    /// The verified source.
    pub source: &'a Source,
    /// The client address that the stream header claims.
    pub client: IpAddr,
    /// The destination pod.
    pub to: SocketAddr,
    /// TCP or UDP.
    pub transport: Transport,
}

/// Authorizes inbound streams and caches the verdicts.
#[derive(Default)]
pub(crate) struct InboundAuthorizer {
    verdicts: VerdictCache<(Initiator, SocketAddr, Transport)>,
    /// The long-lived streams, which are checked again when policies change.
    pub permits: Permits,
    pub(super) routes: RecentRoutes,
}

impl InboundStream<'_> {
    /// `recent` is for a sender whose table is older than this one.
    fn initiator(&self, context: &ProxyContext, table: &Table, recent: Option<&RecentRoutes>) -> Initiator {
        let Source::Node(peer) = self.source else { return Initiator::Pod(self.client) };
        let mut gateways = match recent {
            Some(recent) => recent.gateways_to(table, &context.node.0, self.to, self.transport),
            None => table.gateways_to(&context.node.0, self.to, self.transport),
        };
        gateways.retain(|gateway| table.is_served_by(gateway, &peer.0));
        match table.workload(self.client) {
            _ if !gateways.is_empty() => Initiator::Gateways(
                gateways,
                table.has_network_identities().then(|| context.remote.address_of(peer)).flatten(),
            ),
            // The sending node did not know the pod yet, so it did not name it.
            Some((_, pod)) if *pod.node == *peer.0 => Initiator::Pod(self.client),
            _ => Initiator::Node(Arc::clone(&peer.0), self.client),
        }
    }

    /// Describes the stream for later policy checks. `initiator` is as determined when it opened, if there were
    /// policies then. Gateways are kept as they were, because other routes may lead to the pod by now. Any other
    /// initiator is looked up again, because more may be known about a pod.
    pub(crate) fn describe(
        &self,
        context: &ProxyContext,
        initiator: Option<Initiator>,
        request: Option<PolicyRequest>,
    ) -> ActiveStream {
        let InboundStream { client, to, transport, .. } = *self;
        let (gateway, port, node) = (Frontend::all(), to.port(), Some(Arc::clone(&context.node.0)));
        let gateways = initiator.filter(|initiator| matches!(initiator, Initiator::Gateways(..)));
        let mut far = gateways.or_else(|| Some(self.initiator(context, &context.table.load(), None)));
        // NetworkPolicies may come to apply later.
        if let (Some(Initiator::Gateways(_, address @ None)), Source::Node(peer)) = (&mut far, self.source) {
            *address = context.remote.address_of(peer);
        }
        ActiveStream {
            gateway,
            port,
            client,
            initiator: far,
            sender: if let Source::Node(peer) = self.source { Some(Arc::clone(&peer.0)) } else { None },
            transport,
            to,
            node,
            request,
            leg: Leg::Any,
            passed: Default::default(),
        }
    }
}

impl InboundAuthorizer {
    /// Returns the policy verdict for a stream, and its initiator. The initiator is `None` if there are no policies.
    pub(crate) fn authorize(
        &self,
        context: &ProxyContext,
        table: &Table,
        stream: &InboundStream<'_>,
        chosen_by: SnapshotId,
    ) -> (Permission, Option<Initiator>) {
        if !table.has_policies(true) {
            return (Permission::default(), None);
        }
        let initiator = stream.initiator(context, table, (chosen_by < table.head()).then_some(&self.routes));
        let InboundStream { to, transport, .. } = *stream;
        let flow = Flow { origin: initiator.origin(), to, transport, node: Some(&context.node.0), to_own_node: false };
        let key = (initiator.clone(), to, transport);
        let verdict = self.verdicts.with_verdict(
            table,
            key,
            || table.authorize(&flow, initiator.gateway_node()),
            Permission::clone,
        );
        (verdict, Some(initiator))
    }
}

/// A pod's response body that is aborted when a policy change denies its request.
pub(crate) struct RevocableBody {
    /// The pod's body.
    pub body: Body,
    /// Watches for revocation.
    pub revocation: RevocationWatch,
    /// Holds the permits of inbound streams.
    pub authorizer: Arc<InboundAuthorizer>,
    /// Provides the current table.
    pub context: Arc<ProxyContext>,
}

impl RevocableBody {
    /// Shares the watch with the tunnel, for a client that may stop reading for any time.
    pub(super) fn share_watch(self) -> (Self, Revocation) {
        let mut watch = self.revocation;
        let permits = self.authorizer.permits.clone();
        let context = Arc::clone(&self.context);
        let revoked =
            poll_fn(move |cx| if watch.poll_revoked(&permits, &context, cx) { Poll::Ready(()) } else { Poll::Pending });
        let revoked = revoked.boxed().shared();
        let revocation = RevocationWatch::Registered(revoked.clone().boxed());
        (RevocableBody { revocation, ..self }, Revocation::new(revoked))
    }
}

impl http_body::Body for RevocableBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let RevocableBody { body, revocation, authorizer, context } = &mut *self;
        let polled = Pin::new(body).poll_frame(cx);
        if (polled.is_pending() || revocation.is_due()) && revocation.poll_revoked(&authorizer.permits, context, cx) {
            return Poll::Ready(Some(Err(Revoked.into())));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
