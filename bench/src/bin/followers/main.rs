//! Thousands of light followers in one process, for `bench/large-cluster`.
//!
//! A light follower has its own node certificate, TLS connection and replication stream, so it costs its source as much
//! as a gateway's stream does. It acknowledges each update, but neither verifies nor keeps it.

mod fleet;
mod follower;

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use clap::Parser;
use meshgate_identity::{CaFiles, MeshCa};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

use crate::fleet::{Command, Fleet};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs light followers. bench/large-cluster starts this program and controls it.
#[derive(Parser)]
struct Options {
    /// Folder with the keys of the Secret meshgate-ca: mesh_id, ca.key and ca.crt
    #[arg(long)]
    ca: PathBuf,
    /// Unix socket to listen on. Each connection carries one command and its response, as lines of JSON
    #[arg(long)]
    socket: PathBuf,
    /// Number of nodes. Node n is named node-n
    #[arg(long)]
    nodes: u32,
    /// Address of node-0. The other nodes have the addresses that follow it
    #[arg(long)]
    first_address: Ipv4Addr,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let fleet = Arc::new(Fleet::new(&read_ca(&options.ca)?, options.nodes, options.first_address)?);
    let listener = UnixListener::bind(&options.socket)
        .with_context(|| format!("cannot listen on {}", options.socket.display()))?;
    loop {
        let (stream, _) = listener.accept().await?;
        let fleet = Arc::clone(&fleet);
        tokio::spawn(async move {
            if let Err(error) = respond(&fleet, stream).await {
                eprintln!("followers: {error:#}");
            }
        });
    }
}

fn read_ca(folder: &Path) -> anyhow::Result<MeshCa> {
    let read = |name: &str| {
        let path = folder.join(name);
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let files = CaFiles { mesh_id: read("mesh_id")?, key: read("ca.key")?, certificate: read("ca.crt")? };
    Ok(MeshCa::open(&files, &files.certificate, &folder.to_string_lossy())?)
}

async fn respond(fleet: &Fleet, stream: UnixStream) -> anyhow::Result<()> {
    let (mut stream, mut line) = (BufReader::new(stream), String::new());
    stream.read_line(&mut line).await?;
    let command: Command = serde_json::from_str(&line).with_context(|| format!("invalid command {line:?}"))?;
    tokio::select! {
        done = fleet.run(command) => done?,
        // The benchmark has given up waiting.
        _ = stream.fill_buf() => return Ok(()),
    }
    Ok(stream.write_all(format!("{}\n", fleet.report()).as_bytes()).await?)
}
