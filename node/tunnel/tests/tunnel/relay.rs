//! A UDP relay that makes a server seem distant to one client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Returns an address that leads to `server`, with `delay` in each direction. The relay ends with the runtime.
pub async fn delayed(server: SocketAddr, delay: Duration) -> SocketAddr {
    let socket = Arc::new(UdpSocket::bind((server.ip(), 0)).await.unwrap());
    socket2::SockRef::from(&*socket).set_recv_buffer_size(4 << 20).unwrap();
    let (address, sending) = (socket.local_addr().unwrap(), Arc::clone(&socket));
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>, SocketAddr)>(16_384);
    tokio::spawn(async move {
        let (mut buffer, mut client) = (vec![0; 65_536], server);
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let to = if from == server { client } else { server };
            if from != server {
                client = from;
            }
            let _ = queue.try_send((Instant::now() + delay, buffer[..length].to_vec(), to));
        }
    });
    tokio::spawn(async move {
        while let Some((due, packet, to)) = queued.recv().await {
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            let _ = sending.send_to(&packet, to).await;
        }
    });
    address
}
