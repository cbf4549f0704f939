//! A fake peer with canned responses, on loopback or a Unix socket, and helpers to run the real binary against it.
//! These tests cover the requests and output of meshctl, not the behaviour of a mesh.

pub mod inspect;
pub mod mesh;

use std::io::{BufRead, BufReader, Lines, Read};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meshgate_proto::admin::admin_server::{Admin, AdminServer};
use meshgate_proto::admin::ambient_server::{Ambient, AmbientServer};
use meshgate_proto::admin::failures_server::{Failures, FailuresServer};
use meshgate_proto::admin::inspect_server::InspectServer;
use meshgate_proto::admin::traffic_server::TrafficServer;
use meshgate_proto::admin::*;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Runtime;
use tokio_stream::wrappers::{TcpListenerStream, UnixListenerStream};
use tonic::{Request, Response, Status};

/// A peer's canned responses, and the requests that it received.
#[derive(Clone, Default)]
pub struct Fake {
    pub routes: Arc<Mutex<ListRoutesResponse>>,
    pub explained: ExplainResponse,
    pub peers: ListPeersResponse,
    pub pods: ListPodsResponse,
    pub verify: VerifyResponse,
    pub leader: GetLeaderResponse,
    /// Returned in order; the last one repeats.
    pub waits: Arc<Mutex<Vec<WaitResponse>>>,
    pub findings: ListFindingsResponse,
    pub status: GetStatusResponse,
    /// Without it, the peer is an older one.
    pub inspection: Option<inspect::Inspection>,
    /// The response to `ListRouteFailures`, which an older peer lacks.
    pub failures: ListRouteFailuresResponse,
    /// If set, every request fails with this error.
    pub error: Option<Status>,
    /// Accepts requests and never responds.
    pub silent: bool,
    /// Never responds to `ListFindings`, like a peer whose leader hangs.
    pub silent_leader: bool,
    /// If set, `ListFindings` fails with this error.
    pub leader_error: Option<Status>,
    pub asked: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    async fn answer<Q: std::fmt::Debug, A>(&self, question: Request<Q>, answer: A) -> Result<Response<A>, Status> {
        self.asked.lock().unwrap().push(format!("{:?}", question.get_ref()));
        if self.silent {
            std::future::pending::<()>().await;
        }
        match &self.error {
            Some(status) => Err(status.clone()),
            None => Ok(Response::new(answer)),
        }
    }

    /// Serves on a free loopback port.
    pub fn serve(self) -> Served {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = self.router(false);
        runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        Served { address, _runtime: runtime, _socket: None }
    }

    /// Serves on a free loopback port, and on an admin socket whose path it tells there.
    pub fn serve_with_socket(mut self) -> Served {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("admin.sock");
        self.inspection.as_mut().unwrap().socket.path = path.display().to_string();
        let socket = self.clone().serve_unix(&path);
        Served { _socket: Some(Box::new((socket, folder))), ..self.serve() }
    }

    /// Serves on a Unix socket.
    pub fn serve_unix(self, path: &Path) -> Served {
        let runtime = Runtime::new().unwrap();
        let guard = runtime.enter();
        let listener = UnixListener::bind(path).unwrap();
        drop(guard);
        let server = self.router(true);
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
        Served { address: format!("unix:{}", path.display()), _runtime: runtime, _socket: None }
    }

    fn router(self, is_socket: bool) -> tonic::transport::server::Router {
        let admin = AdminServer::new(self.clone()).max_encoding_message_size(64 << 20);
        let current = self.inspection.clone().map(|inspection| inspect::Current(self.clone(), inspection));
        tonic::transport::Server::builder()
            .add_service(admin)
            .add_optional_service(current.as_ref().map(|_| FailuresServer::new(self.clone())))
            .add_service(AmbientServer::new(self))
            .add_optional_service(current.clone().map(InspectServer::new))
            .add_optional_service(current.filter(|_| is_socket).map(TrafficServer::new))
    }
}

/// A peer that serves until it is dropped.
pub struct Served {
    pub address: String,
    _runtime: Runtime,
    _socket: Option<Box<(Served, tempfile::TempDir)>>,
}

impl Served {
    /// Runs meshctl against this peer.
    pub fn run(&self, args: &str) -> Run {
        run(&format!("--server {} {args}", self.address))
    }
}

/// The result of one meshctl run.
pub struct Run {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for Run {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

/// The meshctl command, isolated from the environment.
pub fn meshctl(args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meshctl"));
    command.args(args.split_whitespace()).env_remove("MESHCTL_SERVER").env_remove("NO_COLOR").env("TZ", "UTC");
    command
}

/// Runs meshctl to completion.
pub fn run(args: &str) -> Run {
    meshctl(args).output().unwrap().into()
}

/// A meshctl that runs until it is stopped or dropped.
pub struct Running {
    child: Child,
    stdout: Lines<BufReader<ChildStdout>>,
}

impl Running {
    pub fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        Self { stdout: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// Waits for the next line of its output.
    pub fn line(&mut self) -> String {
        self.stdout.next().unwrap().unwrap()
    }

    /// Interrupts it, and returns its exit code and stderr.
    pub fn stop(mut self) -> (i32, String) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        let mut stderr = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        (self.child.wait().unwrap().code().unwrap(), stderr)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The lines of a table, with single spaces between the cells.
pub fn squeezed(table: &str) -> Vec<String> {
    table.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
}

/// A loopback port with no listener.
pub fn nobody() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

#[tonic::async_trait]
impl Failures for Fake {
    async fn list_route_failures(
        &self,
        q: Request<ListRouteFailuresRequest>,
    ) -> Result<Response<ListRouteFailuresResponse>, Status> {
        self.answer(q, self.failures.clone()).await
    }
}

#[tonic::async_trait]
impl Ambient for Fake {
    async fn list_pods(&self, q: Request<ListPodsRequest>) -> Result<Response<ListPodsResponse>, Status> {
        self.answer(q, self.pods.clone()).await
    }
}

#[tonic::async_trait]
impl Admin for Fake {
    async fn list_routes(&self, q: Request<ListRoutesRequest>) -> Result<Response<ListRoutesResponse>, Status> {
        let routes = self.routes.lock().unwrap().clone();
        self.answer(q, routes).await
    }

    async fn explain(&self, q: Request<ExplainRequest>) -> Result<Response<ExplainResponse>, Status> {
        self.answer(q, self.explained.clone()).await
    }

    async fn list_peers(&self, q: Request<ListPeersRequest>) -> Result<Response<ListPeersResponse>, Status> {
        self.answer(q, self.peers.clone()).await
    }

    async fn verify(&self, q: Request<VerifyRequest>) -> Result<Response<VerifyResponse>, Status> {
        self.answer(q, self.verify.clone()).await
    }

    async fn get_leader(&self, q: Request<GetLeaderRequest>) -> Result<Response<GetLeaderResponse>, Status> {
        self.answer(q, self.leader.clone()).await
    }

    async fn wait(&self, q: Request<WaitRequest>) -> Result<Response<WaitResponse>, Status> {
        let answer = {
            let mut waits = self.waits.lock().unwrap();
            if waits.len() > 1 { waits.remove(0) } else { waits[0].clone() }
        };
        // A gateway that cannot reach its leader responds with an error.
        if answer.result == "unavailable" {
            return Err(Status::unavailable("the leader node-a is unavailable"));
        }
        if answer.result == "timeout" {
            tokio::time::sleep(Duration::from_millis(q.get_ref().timeout_ms)).await;
        }
        self.answer(q, answer).await
    }

    async fn list_findings(&self, q: Request<ListFindingsRequest>) -> Result<Response<ListFindingsResponse>, Status> {
        let answer = self.answer(q, self.findings.clone()).await;
        if self.silent_leader {
            std::future::pending::<()>().await;
        }
        self.leader_error.clone().map_or(answer, Err)
    }

    async fn get_status(&self, q: Request<GetStatusRequest>) -> Result<Response<GetStatusResponse>, Status> {
        self.answer(q, self.status.clone()).await
    }
}
