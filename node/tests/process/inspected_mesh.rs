//! Several peers, with their `Inspect` service, metrics and logs.

use std::fs;
use std::path::Path;

use meshgate_proto::admin::inspect_client::InspectClient;
use tokio::runtime::Runtime;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::peer::declare;
use crate::support::{Process, eventually, get};

/// Peers that share a folder. The first two nodes are the seeds.
pub struct Mesh {
    folder: tempfile::TempDir,
    first: u8,
    pub runtime: Runtime,
}

impl Mesh {
    pub fn new(first: u8) -> Mesh {
        let mesh = Mesh { folder: tempfile::tempdir().unwrap(), first, runtime: Runtime::new().unwrap() };
        declare(mesh.path(), "", &[]);
        mesh
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a peer, and waits until it is ready.
    pub fn start(&self, number: u8, roles: &str, config: &str) -> Process {
        let seeds = Vec::from_iter([self.first, self.first + 1].into_iter().filter(|seed| *seed != number));
        let process = Process::start(self.path(), number, &format!("roles: [{roles}]\nseeds: {seeds:?}\n{config}"));
        let is_ready = || get(&format!("127.{number}.0.1:15020"), "/readyz").is_some_and(|(status, _)| status == 200);
        eventually(self.path(), "the peer is ready", is_ready);
        process
    }

    pub fn call<T>(
        &self,
        number: u8,
        call: impl AsyncFn(&mut InspectClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.runtime.block_on(async {
            let endpoint = Channel::from_shared(format!("http://127.{number}.0.1:15000")).unwrap();
            let mut client = InspectClient::new(endpoint.connect().await.unwrap());
            call(&mut client).await.map(Response::into_inner)
        })
    }

    /// Repeats a call until its response is `complete`.
    pub fn until<T: std::fmt::Debug>(
        &self,
        number: u8,
        call: impl AsyncFn(&mut InspectClient<Channel>) -> Result<Response<T>, Status>,
        complete: impl Fn(&T) -> bool,
    ) -> T {
        let mut last = Err(Status::unknown("not called"));
        let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            eventually(self.path(), "a complete response", || {
                last = self.call(number, &call);
                last.as_ref().is_ok_and(&complete)
            })
        }));
        assert!(waited.is_ok(), "the last response: {last:#?}");
        last.unwrap()
    }

    pub fn metrics(&self, number: u8) -> String {
        get(&format!("127.{number}.0.1:15020"), "/metrics").unwrap().1
    }

    pub fn metric(&self, number: u8, series: &str) -> Option<i64> {
        self.metrics(number).lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    pub fn await_metric(&self, number: u8, series: &str, value: Option<i64>) {
        let what = format!("{series} is {value:?} on n{number}");
        eventually(self.path(), &what, || self.metric(number, series) == value);
    }

    /// The lines of a peer's log that contain all `parts`.
    pub fn logged(&self, number: u8, parts: &[&str]) -> Vec<String> {
        let log = fs::read_to_string(self.path().join(format!("{number}.log"))).unwrap();
        log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned).collect()
    }

    pub fn await_line(&self, number: u8, parts: &[&str]) {
        eventually(self.path(), &format!("n{number} logs {parts:?}"), || !self.logged(number, parts).is_empty());
    }
}
