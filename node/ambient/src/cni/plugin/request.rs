//! The plugin's request to the helper: `Request::Prepare` of `protocol.rs`, in a frame of `frame.rs`.

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use super::json::{Json, quote};

const MAX_RESPONSE: u32 = 64 * 1024;

/// A starting pod, as the container runtime describes it.
#[derive(Debug)]
pub(crate) struct NewPod<'p> {
    pub namespace: &'p str,
    pub name: &'p str,
    pub netns: &'p Path,
    pub uid: Option<&'p str>,
    pub interface: Option<&'p str>,
    pub addresses: Vec<IpAddr>,
}

impl NewPod<'_> {
    /// Blocks until the helper has put the pod's rules in place.
    pub(crate) fn prepare(&self, socket: &Path, timeout: Duration) -> io::Result<()> {
        let (request, path) = (self.encode()?, socket.to_owned());
        let (done, outcome) = mpsc::sync_channel(1);
        // `connect` has no timeout, and waits while the helper's backlog is full.
        std::thread::Builder::new().spawn(move || done.send(exchange(&request, &path, timeout)))?;
        match outcome.recv_timeout(timeout).unwrap_or_else(|_| Err(ErrorKind::WouldBlock.into())) {
            Ok(None) => Ok(()),
            Ok(Some(problem)) => Err(io::Error::other(problem)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Err(io::Error::new(ErrorKind::TimedOut, format!("the helper did not respond within {timeout:?}")))
            }
            Err(error) => {
                Err(io::Error::new(error.kind(), format!("cannot reach the helper at {}: {error}", socket.display())))
            }
        }
    }

    fn encode(&self) -> io::Result<String> {
        let netns = std::fs::metadata(self.netns)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.netns.display())))?
            .ino();
        let [namespace, name] = [self.namespace, self.name].map(quote);
        let [uid, interface] = [self.uid, self.interface].map(|text| text.map_or_else(|| "null".to_owned(), quote));
        let addresses = Vec::from_iter(self.addresses.iter().map(|address| quote(&address.to_string()))).join(",");
        let details = format!(r#"{{"uid":{uid},"interface":{interface},"addresses":[{addresses}]}}"#);
        Ok(format!(
            r#"{{"type":"prepare","id":0,"namespace":{namespace},"name":{name},"netns":{netns},"details":{details}}}"#
        ))
    }
}

/// Returns the helper's problem with the request, if it has one.
fn exchange(request: &str, path: &Path, timeout: Duration) -> io::Result<Option<String>> {
    let mut socket = UnixStream::connect(path)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    socket.write_all(&[&(request.len() as u32).to_be_bytes(), request.as_bytes()].concat())?;
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let text = io::read_to_string(socket.take(u32::from_be_bytes(length).min(MAX_RESPONSE).into()))?;
    match Json::object(&text).filter(|response| response.get("type").string().as_deref() == Some("done")) {
        Some(response) => Ok(response.get("problem").string()),
        None => Err(io::Error::new(ErrorKind::InvalidData, "unexpected response")),
    }
}
