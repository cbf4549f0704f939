//! A pod that sends whatever a function returns, and a mesh that reaches pods directly or through the real tunnel.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meshgate_core::snapshot::{AppProtocol, SnapshotId};
use meshgate_dataplane::proxy::PodHost;
use prometheus_client::registry::Registry;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use crate::http::one_with;
use crate::mesh::{Mesh, Options, context};
use crate::resources::{Resources, prefix};
use crate::serving::{Serving, serving};
use crate::wire::Wire;

/// Reads the head of a request without a body, in lower case.
pub async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8_lossy(&head).to_lowercase())
}

pub fn response(status: u16, fields: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{fields}Content-Length: {}\r\n\r\n{body}", body.len())
}

/// Gets a request head, the number of its connection, and a state that belongs to the connection.
pub type Script = fn(&str, usize, &mut String) -> String;

async fn follow(mut stream: impl AsyncRead + AsyncWrite + Unpin, script: Script, number: usize) -> Option<()> {
    let mut state = String::new();
    loop {
        let head = read_head(&mut stream).await?;
        stream.write_all(script(&head, number, &mut state).as_bytes()).await.ok()?;
    }
}

/// Starts a pod. Also returns the number of its open connections.
pub async fn scripted(script: Script) -> (Serving, Arc<AtomicUsize>) {
    let (open, mut numbers) = (Arc::new(AtomicUsize::new(0)), 0..usize::MAX);
    let counted = Arc::clone(&open);
    let pod = serving(move |stream| {
        let (open, number) = (Arc::clone(&counted), numbers.next().unwrap());
        open.fetch_add(1, Ordering::SeqCst);
        async move {
            follow(stream, script, number).await;
            open.fetch_sub(1, Ordering::SeqCst);
        }
    });
    (pod.await, open)
}

/// A mesh whose only route leads to Service `a`.
pub struct Path {
    pub mesh: Mesh,
    pub address: SocketAddr,
    wire: Option<Wire>,
}

impl Path {
    pub async fn plain(tunnel: bool, pods: &[SocketAddr]) -> Path {
        Path::start(tunnel, Options::default(), (pods, AppProtocol::Http1), |_| {}).await
    }

    /// `change` is applied to the resources of both nodes.
    pub async fn start(
        tunnel: bool,
        mut options: Options,
        (pods, app): (&[SocketAddr], AppProtocol),
        change: impl Fn(&mut Resources),
    ) -> Path {
        let endpoints: Vec<_> = pods.iter().map(|pod| (*pod, tunnel.then_some("n2"))).collect();
        let describe = |resources: &mut Resources| {
            resources.service("a", app, &endpoints);
            change(resources);
        };
        let mut wire = None;
        if tunnel {
            let mut far = Resources::at("n2");
            describe(&mut far);
            let context = context("n2", far.table(9), &options, &mut Registry::default());
            let host = PodHost::new(context, watch::channel(SnapshotId { epoch: 1, rev: 9 }).1);
            let between = wire.insert(Wire::between(host.clone(), host).await);
            (options.remote, options.expected) = (Arc::new(between.near.clone()), vec!["n2"]);
        }
        let (mut mesh, address) = one_with(options, &[], vec![prefix("/", "a")]).await;
        describe(&mut mesh.resources);
        mesh.apply().await;
        Path { mesh, address, wire }
    }

    pub async fn stop(self) {
        self.mesh.stop().await;
        if let Some(wire) = self.wire {
            wire.cut().await;
        }
    }
}
