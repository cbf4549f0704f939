//! Admits the connections and flows that an earlier process of this node has opened to its pods.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::Bytes;
use meshgate_core::snapshot::{Key, Transport};
use meshgate_http::relay::{Flow, SocketFlow};
use meshgate_runtime::migration::Saved;
use meshgate_tunnel::{Admitted, AdoptedStream, StreamHeader, StreamPrincipal, StreamRefusal};

use super::{Host, inbound_stream, with_socket};
use crate::proxy::inbound::source::Source;
use crate::proxy::policy::authorization::Initiator;
use crate::proxy::state::saved_key::SavedKey;
use crate::proxy::transport::inside::{AdoptedUdp, adopt_udp};

impl Host {
    /// The Gateways whose rights a stream without a pod's identity has. Other routes may lead to its pod later.
    pub(super) fn describe(&self, header: &StreamHeader, transport: Transport) -> Bytes {
        if matches!(header.speaker, StreamPrincipal::Pod(_)) {
            return Bytes::new();
        }
        let gateways = self.context.table.load().gateways_to(&self.context.node.0, header.endpoint, transport);
        serde_json::to_vec(&Vec::from_iter(gateways.iter().map(SavedKey::from))).unwrap_or_default().into()
    }

    /// The source is verified again, and policies that deny the traffic end it at once. The endpoint need not be in a
    /// Service any more.
    pub(super) async fn adopt(
        self: Arc<Self>,
        stream: AdoptedStream,
        transport: Transport,
    ) -> Result<Admitted<()>, StreamRefusal> {
        let AdoptedStream { peer, header, description, .. } = stream;
        if self.context.table.load().head() < header.chosen_by {
            return Err(StreamRefusal::NotHere);
        }
        let source = self.source(&peer, &header, transport).await?;
        let is_inside = self.inside(&source, &header, transport).is_some();
        if is_inside && self.context.pods.get(header.endpoint.ip()).is_none() {
            return Err(StreamRefusal::NotHere);
        }
        let saved: Vec<SavedKey> = serde_json::from_slice(&description).unwrap_or_default();
        let mut gateways = Vec::from_iter(saved.into_iter().map(Key::from));
        gateways.retain(|gateway| self.context.table.load().is_served_by(gateway, &peer.0));
        let is_of_gateway = matches!(source, Source::Node(_)) && !gateways.is_empty();
        let initiator = is_of_gateway.then_some(Initiator::Gateways(gateways, None));
        Ok(self.admit((), &inbound_stream(&source, &header, transport), initiator, is_inside))
    }

    pub(super) async fn adopt_flow(
        self: Arc<Self>,
        stream: AdoptedStream,
        saved: Saved,
        socket: Option<OwnedFd>,
    ) -> Result<Admitted<Box<dyn Flow>>, StreamRefusal> {
        let to = stream.header.endpoint;
        let Admitted { ended, held, .. } = Arc::clone(&self).adopt(stream, Transport::Udp).await?;
        let adopted = adopt_udp(&self.context.pods, &saved, socket, to).ok_or(StreamRefusal::NotHere)?;
        Ok(match adopted {
            AdoptedUdp::Entered(pod) => Admitted { pod, ended, held },
            AdoptedUdp::Socket(socket, permit) => {
                with_socket(Admitted { pod: SocketFlow::new(socket, permit), ended, held })
            }
        })
    }
}
