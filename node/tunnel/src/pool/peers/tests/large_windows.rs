//! Tests of the two bounds on the memory that large windows take.

use std::net::UdpSocket;

use super::*;
use crate::pool::dialler::Dialler;

use crate::socket::window::{MAX_LARGE_INBOUND, MAX_LARGE_STREAMS};

#[tokio::test]
async fn a_stream_gets_a_small_window_once_all_large_ones_are_taken() {
    with_peers(1, async |tunnel, peer| {
        tunnel.connected(&peer, Class::Http).await.unwrap();
        let connection = peer.slot(Class::Http).unwrap().link().connection.clone();
        peer.path.shortest_round_trip.store(20_000, Ordering::Relaxed);
        peer.links.store(Arc::default());
        for window in [Window::Small, Window::Large] {
            peer.end_dial((Class::Http, window), Underlay::Udp, Ok((connection.clone(), Reader::default())));
        }
        // Those of other peers.
        peer.path.large_streams.all.store(MAX_LARGE_STREAMS - 1, Ordering::Relaxed);
        let slots = [(); 2].map(|()| peer.slot(Class::Http).unwrap());
        assert_eq!(slots.each_ref().map(|slot| slot.link().window), [Window::Large, Window::Small]);
        drop(slots);
        assert_eq!(peer.slot(Class::Http).unwrap().link().window, Window::Large);
    })
    .await;
}

#[tokio::test]
async fn a_receiver_grants_large_windows_on_a_limited_number_of_connections() {
    with_peers(WATCH_ALL + 1, async |tunnel, peer| {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let dialler = Dialler::new(Arc::clone(&tunnel.shared.config), socket, None).unwrap();
        let mut connections = Vec::new();
        for _ in 0..=MAX_LARGE_INBOUND {
            let dialled = dialler.dial(&peer, Underlay::Udp, Window::Large).await;
            connections.push(dialled.unwrap().0);
        }
        let bytes = vec![0; Window::Small.bytes() as usize + 1];
        for (index, is_large) in [(MAX_LARGE_INBOUND - 1, true), (MAX_LARGE_INBOUND, false)] {
            let (mut stream, _response) = connections[index].open_bi().await.unwrap();
            assert_eq!(stream.write(&bytes).await.unwrap() == bytes.len(), is_large, "connection {index}");
        }
    })
    .await;
}
