//! Serves the helper's Unix socket. Each client has its own threads, so one that stalls holds up nobody else.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use meshgate_runtime::throttle::LogThrottle;
use parking_lot::Mutex;
use serde::Deserialize;
use socket2::{Domain, SockAddr, Socket, Type};
use tracing::{debug, warn};

use super::capture::source_towards;
use super::shared::{Command, Shared};
use crate::frame::{Frame, FrameReader, FrameWriter};
use crate::network::{self, PlaintextCallers};
use crate::protocol::{CniDetails, NamespaceId, Report, Request, Response, Wanted};

/// Connections of root, and as many of the peer's user.
const MAX_CLIENTS: usize = 128;
/// A client that takes no data for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The report is repeated this often, so that the peer notices a stalled helper.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How long a new pod's containers wait for the peer to serve it. The plugin's timeout is longer.
const START_WAIT: Duration = Duration::from_secs(1);
/// How long a new strict pod waits for the peer to report it, before its start fails.
const REPORT_WAIT: Duration = Duration::from_secs(5);
/// The error of a start that has waited for [`REPORT_WAIT`]. The helper cannot tell which of the causes applies.
const NOT_REPORTED: &str = "the gateway on this node has not reported the pod to the mesh. Check that the gateway runs. \
    If it does, search the leader's log for \"may not claim\": the leader refuses an address that another pod has, \
    or that is outside the node's podCIDRs";
/// The pause after `accept` has failed.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// Listens at `path`, which only its owner and the group with the number `user` may connect to.
pub(super) fn listen(path: &Path, kind: Type, user: u32) -> io::Result<UnixListener> {
    if fs::symlink_metadata(path).is_ok_and(|old| old.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    let socket = Socket::new(Domain::UNIX, kind, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    // Root stays the owner, because a peer that runs as root may lack the capability to ignore the mode.
    fs::set_permissions(path, Permissions::from_mode(0o660))?;
    chown(path, None, Some(user))?;
    socket.listen(MAX_CLIENTS as i32)?;
    Ok(socket.into())
}

/// A client's connection.
pub(super) struct Accepted {
    pub number: u64,
    pub root: bool,
    pub stream: UnixStream,
}

/// Serves a client of the main socket.
pub(super) fn serve(Accepted { number, root, stream }: Accepted, shared: Arc<Shared>) {
    Client { number, root, stream, writing: Mutex::new(()), shared }.serve();
}

/// Gives each connection of root and `user` to `serve` on a new thread, for as long as the process runs.
pub(super) fn accept(listener: &UnixListener, user: u32, serve: impl FnOnce(Accepted) + Clone + Send + 'static) {
    // Each client holds a clone of one of these, which counts them.
    let (root_slots, user_slots, throttle) = (Arc::new(()), Arc::new(()), LogThrottle::new());
    for (number, stream) in (0..).zip(listener.incoming()) {
        let started = stream.inspect_err(|_| thread::sleep(ACCEPT_DELAY)).and_then(|stream| {
            let uid = user_of(stream.as_fd())?;
            let slot = match uid {
                0 => Arc::clone(&root_slots),
                _ if uid == user => Arc::clone(&user_slots),
                _ => return Err(io::Error::other(format!("user {uid} is neither root nor --user"))),
            };
            if Arc::strong_count(&slot) > MAX_CLIENTS + 1 {
                return Err(io::Error::other(format!("user {uid} has {MAX_CLIENTS} connections already")));
            }
            stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
            let serve = serve.clone();
            thread::Builder::new().name("client".to_owned()).spawn(move || {
                serve(Accepted { number, root: uid == 0, stream });
                drop(slot);
            })
        });
        if let Some(error) = started.err().filter(|_| throttle.allow().is_some()) {
            warn!("refused a connection: {error}");
        }
    }
}

/// The user at the other end of a Unix socket.
#[expect(unsafe_code, reason = "rustix cannot represent the process ID 0, which a client in another container has")]
fn user_of(socket: BorrowedFd<'_>) -> io::Result<u32> {
    let mut peer = libc::ucred { pid: 0, uid: u32::MAX, gid: u32::MAX };
    let (value, mut length) = ((&raw mut peer).cast(), size_of::<libc::ucred>() as libc::socklen_t);
    // SAFETY: the borrow keeps the descriptor open, and the kernel writes at most `length` bytes to `peer`.
    match unsafe { libc::getsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_PEERCRED, value, &raw mut length) } {
        0 => Ok(peer.uid),
        _ => Err(io::Error::last_os_error()),
    }
}

struct Client {
    number: u64,
    root: bool,
    stream: UnixStream,
    writing: Mutex<()>,
    shared: Arc<Shared>,
}

/// The part of a request that every version understands.
#[derive(Deserialize)]
struct Numbered {
    id: u64,
}

impl Client {
    fn serve(&self) {
        thread::scope(|scope| {
            let (mut reader, mut watching) = (FrameReader::default(), false);
            let mut next = || -> io::Result<()> {
                if self.handle(&reader.read(&self.stream)?)? && !std::mem::replace(&mut watching, true) {
                    thread::Builder::new().name("reports".to_owned()).spawn_scoped(scope, move || self.report())?;
                }
                Ok(())
            };
            let error = loop {
                if let Err(error) = next() {
                    break error;
                }
            };
            match error.kind() {
                ErrorKind::InvalidData => warn!("disconnected a client for a malformed message: {error}"),
                _ => debug!("a client has gone: {error}"),
            }
            self.shared.set_startable(self.number, None);
            self.close();
        });
    }

    /// Makes both threads of this client end.
    fn close(&self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// Returns whether the client asks for reports.
    fn handle(&self, frame: &Frame) -> io::Result<bool> {
        match frame.parse() {
            Ok(Request::Watch) => return Ok(true),
            Ok(Request::State { sent, state }) => self.shared.set_state(state, sent),
            Ok(Request::Heartbeat) => self.shared.heartbeat(self.number),
            Ok(Request::Leaving) => self.shared.leave(self.number),
            Ok(Request::Open { id, pod, netns, what }) => self.open(id, &pod, netns, what)?,
            Ok(Request::Callers { id, pod, netns }) => match self.callers(&pod, netns) {
                Ok(callers) => self.send(&Response::Callers(callers), &[])?,
                Err(error) => self.done(id, Some(error.to_string()))?,
            },
            Ok(Request::EndConnections { id, pod, netns, ended }) => match self.end_connections(&pod, netns, &ended) {
                Ok(destinations) => self.send(&Response::Connections { destinations }, &[])?,
                Err(error) => self.done(id, Some(error.to_string()))?,
            },
            Ok(Request::Start(sandboxes)) => self.shared.set_startable(self.number, Some(sandboxes)),
            Ok(Request::Prepare { id, namespace, name, netns, details }) => {
                self.done(id, self.prepare(namespace, name, netns, details).err())?;
            }
            unknown => match frame.parse::<Numbered>() {
                Ok(Numbered { id }) => {
                    self.done(id, Some("the helper does not know this request; upgrade it".into()))?
                }
                Err(_) => drop(unknown?),
            },
        }
        Ok(false)
    }

    fn open(&self, id: u64, pod: &str, netns: NamespaceId, what: Wanted) -> io::Result<()> {
        let Some(enrolled) = self.shared.enrolled(pod, netns) else {
            return self.done(id, Some(format!("pod {pod} is not enrolled")));
        };
        let done = Response::Done { id, problem: None };
        match (what, enrolled.listeners) {
            (Wanted::Listeners, None) => self.done(id, Some(format!("pod {pod} has no listeners"))),
            (Wanted::Listeners, Some(listeners)) => {
                let all = listeners.tcp.iter().map(AsFd::as_fd).chain(listeners.udp.iter().map(AsFd::as_fd));
                self.send(&done, &all.collect::<Vec<_>>())
            }
            (Wanted::Queue, _) => match enrolled.queue {
                Some(queue) => self.send(&done, &queue.descriptors()),
                None => self.done(id, Some(format!("pod {pod} has no packet queue"))),
            },
            (Wanted::Socket { kind, ipv6, spares }, _) => {
                let open = || {
                    let first = network::socket(kind, ipv6)?;
                    let others = (0..spares).map_while(|_| network::socket(kind, ipv6).ok());
                    Ok([first].into_iter().chain(others).take(crate::frame::MAX_DESCRIPTORS).collect::<Vec<_>>())
                };
                match enrolled.namespace.enter(open) {
                    Ok(sockets) => self.send(&done, &sockets.iter().map(AsFd::as_fd).collect::<Vec<_>>()),
                    Err(error) => self.done(id, Some(format!("cannot open a socket in pod {pod}: {error}"))),
                }
            }
        }
    }

    fn callers(&self, pod: &str, netns: NamespaceId) -> io::Result<PlaintextCallers> {
        let unknown = || io::Error::other(format!("pod {pod} is not enrolled"));
        let enrolled = self.shared.enrolled(pod, netns).ok_or_else(unknown)?;
        let state = self.shared.state().ok_or_else(unknown)?;
        let addresses = &state.pods.get(pod).ok_or_else(unknown)?.addresses;
        let mut of_node = state.node.node_addresses.clone();
        of_node.extend(addresses.iter().filter_map(|address| source_towards(*address).ok()));
        enrolled.namespace.enter(|| network::plaintext_callers(addresses, &of_node))
    }

    fn end_connections(
        &self,
        pod: &str,
        netns: NamespaceId,
        ended: &BTreeSet<SocketAddr>,
    ) -> io::Result<BTreeSet<SocketAddr>> {
        let unknown = || io::Error::other(format!("pod {pod} has no EgressPolicy"));
        let enrolled = self.shared.enrolled(pod, netns).ok_or_else(unknown)?;
        let state = self.shared.state().ok_or_else(unknown)?;
        let desired = state.pods.get(pod).filter(|pod| pod.egress.is_some()).ok_or_else(unknown)?;
        let own = &desired.addresses;
        let mut staying = enrolled.namespace.enter(|| {
            let mut staying = network::end_dialled(own, ended)?;
            // A pod with guests has an address on their network. Other pods need no dump of their conntrack entries.
            if network::addresses()?.iter().any(|address| !own.contains(address)) {
                let is_on_pod_network = |to| source_towards(to).is_ok_and(|source| own.contains(&source));
                staying.extend(network::end_forwarded(own, is_on_pod_network, ended)?);
            }
            Ok(staying)
        })?;
        staying.retain(|to| !state.servers.dns.contains(to) && !state.servers.api.contains(to));
        Ok(staying)
    }

    fn prepare(&self, namespace: String, name: String, netns: NamespaceId, details: CniDetails) -> Result<(), String> {
        if !self.root {
            return Err("only root may prepare a pod".to_owned());
        }
        let began = Instant::now();
        let (reply, outcome) = sync_channel(1);
        self.shared.command(Command::Prepare { namespace, name, netns, details, reply });
        let Some(sandbox) = outcome.recv().unwrap_or_else(|_| Err("the helper is stopping".to_owned()))? else {
            return Ok(());
        };
        // Other nodes may still take its address for that of a machine, and would send it plain text.
        if sandbox.needs_report && !self.shared.wait_for_report(&sandbox.id, began + REPORT_WAIT) {
            return Err(NOT_REPORTED.to_owned());
        }
        self.shared.wait_for_start(&sandbox.id, began + START_WAIT);
        Ok(())
    }

    fn report(&self) {
        let mut report = self.shared.next_report(None, Duration::ZERO);
        let message = |report: Option<&Report>| report.cloned().map_or(Response::NoState, Response::Report);
        while self.send(&message(report.as_deref()), &[]).is_ok() {
            report = self.shared.next_report(report.as_ref(), REPORT_INTERVAL);
        }
        self.close();
    }

    fn done(&self, id: u64, problem: Option<String>) -> io::Result<()> {
        self.send(&Response::Done { id, problem }, &[])
    }

    fn send(&self, response: &Response, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let mut writer = FrameWriter::new(response, descriptors)?;
        let _writing = self.writing.lock();
        // Nothing may follow a frame that was cut short.
        writer.write(&self.stream).inspect_err(|_| self.close())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The problems with which the helper responds to the requests of a client that is not root.
    fn problems(requests: &[Value]) -> Vec<String> {
        let ((near, stream), (shared, _commands)) = (UnixStream::pair().unwrap(), Shared::new());
        shared.set_enrolled(Default::default());
        for request in requests {
            FrameWriter::new(request, &[]).unwrap().write(&near).unwrap();
        }
        near.shutdown(Shutdown::Write).unwrap();
        Client { number: 0, root: false, stream, writing: Mutex::new(()), shared }.serve();
        let frames = std::iter::from_fn(|| FrameReader::default().read(&near).ok());
        frames.map(|frame| frame.parse::<Value>().unwrap()["problem"].as_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn the_user_is_read_even_without_a_process_id() {
        let (connected, _other) = UnixStream::pair().unwrap();
        assert_eq!(user_of(connected.as_fd()).unwrap(), rustix::process::geteuid().as_raw());
        // The kernel reports the process ID 0 for it, as for a client in another PID namespace.
        let unconnected = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
        assert_eq!(user_of(unconnected.as_fd()).unwrap(), u32::MAX);
    }

    #[test]
    fn only_root_prepares_and_only_enrolled_pods_have_sockets() {
        let prepare = json!({"type": "prepare", "id": 1, "namespace": "shop", "name": "cart", "netns": 1});
        let open = json!({"type": "open", "id": 2, "pod": "shop/cart", "netns": 1, "what": "listeners"});
        assert_eq!(problems(&[prepare, open]), ["only root may prepare a pod", "pod shop/cart is not enrolled"]);
    }

    #[test]
    fn an_unknown_request_is_refused_and_a_malformed_one_ends_the_connection() {
        let later = json!({"type": "open", "id": 1, "pod": "shop/cart", "netns": 1, "what": "later"});
        let requests = [json!({"type": "later"}), later.clone(), json!({"type": "state", "pods": 1}), later];
        assert_eq!(problems(&requests), ["the helper does not know this request; upgrade it"]);
    }
}
