//! Peer processes, pods and a client for tests of the `meshgate` binary.

#![allow(dead_code, reason = "each test binary uses a part")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Long, because on a busy machine a pod may be ejected for a while first.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A process; killed when it goes.
pub struct Process(Child);

impl Process {
    /// Starts node `n<number>` on the folders below `folder`, with `config` as further lines of its configuration.
    pub fn start(folder: &Path, number: u8, config: &str) -> Process {
        Process::start_with(folder, number, config, &[])
    }

    /// Like `start`, with further arguments.
    pub fn start_with(folder: &Path, number: u8, config: &str, arguments: &[&str]) -> Process {
        let root = folder.display();
        let text = format!(
            "node: n{number}\nnumber: {number}\nsource: {root}/source\nrun: {root}/run\n\
             state: {root}/state\nthreads: 1\n{config}"
        );
        let path = folder.join(format!("{number}.yaml"));
        fs::write(&path, text).unwrap();
        let log = fs::OpenOptions::new().create(true).append(true).open(folder.join(format!("{number}.log"))).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_meshgate"))
            .args(["run", "--with-parent", "--config"])
            .arg(&path)
            .args(arguments)
            .stdin(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap();
        Process(child)
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.0), signal).unwrap();
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().unwrap()
    }

    pub fn kill(mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Answers every request with its own name.
pub fn pod(address: &str, name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind(address).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            std::thread::spawn(move || {
                let mut line = String::new();
                while reader.read_line(&mut line).is_ok_and(|read| read > 0) {
                    if line == "\r\n" {
                        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{name}", name.len());
                        if reader.get_mut().write_all(answer.as_bytes()).is_err() {
                            return;
                        }
                    }
                    line.clear();
                }
            });
        }
    });
    address
}

/// Connects with short timeouts.
pub fn connect(address: &str) -> Option<TcpStream> {
    let stream = TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    Some(stream)
}

/// Sends a GET for the host `a.test`, with `headers` as further lines. Returns the whole response.
pub fn exchange(mut stream: impl Read + Write, path: &str, headers: &str) -> Option<String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response)
}

/// The status and body of the response to a GET, if there is one.
pub fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let response = exchange(connect(address)?, path, "")?;
    let status = response.split(' ').nth(1)?.parse().ok()?;
    Some((status, response.split_once("\r\n\r\n")?.1.to_owned()))
}

/// Waits until `holds` returns true, and returns how long that took. Panics with the peers' logs after [`TIMEOUT`].
pub fn eventually(folder: &Path, what: &str, mut holds: impl FnMut() -> bool) -> Duration {
    let started = Instant::now();
    while !holds() {
        if started.elapsed() > TIMEOUT {
            let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
            let logs = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
            let logs: Vec<String> = logs.map(|path| fs::read_to_string(path).unwrap()).collect();
            panic!("not within {TIMEOUT:?}: {what}\n{}", logs.join("\n---\n"));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    started.elapsed()
}
