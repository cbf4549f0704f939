//! Finds the proxies under test, configures them with equivalent features, and starts them.

use std::fmt::Write as _;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use meshgate_bench::certificate::Certificate;
use meshgate_bench::child::Running;
use meshgate_bench::folder::Folder;
use serde_json::json;

use crate::load::host_name;
use crate::manifests;
use crate::options::Options;
use crate::scenario::Workload;

/// Port of meshgate's Gateway.
const PORT: u16 = 18080;

/// A proxy under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProxyKind {
    /// meshgate, which is always measured.
    Meshgate,
    /// The second meshgate binary of `--baseline`.
    #[value(skip)]
    Baseline,
    /// nginx.
    Nginx,
    /// haproxy.
    Haproxy,
    /// The bare hyper proxy.
    Control,
}

impl ProxyKind {
    /// As on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            ProxyKind::Meshgate => "meshgate",
            ProxyKind::Baseline => "baseline",
            ProxyKind::Nginx => "nginx",
            ProxyKind::Haproxy => "haproxy",
            ProxyKind::Control => "control",
        }
    }

    /// Whether the proxy can route by host.
    pub fn has_routes(self) -> bool {
        self != ProxyKind::Control
    }

    /// The command that installs or builds the proxy.
    fn how(self) -> &'static str {
        match self {
            ProxyKind::Meshgate | ProxyKind::Baseline => "cargo build --profile dist -p meshgate-node",
            ProxyKind::Nginx => "apt-get install nginx (as root; its service may stay off)",
            ProxyKind::Haproxy => "apt-get install haproxy (as root; its service may stay off)",
            ProxyKind::Control => "cargo build --profile dist -p meshgate-bench",
        }
    }
}

/// An installed proxy.
#[derive(Clone, Debug)]
pub struct InstalledProxy {
    /// Which proxy it is.
    pub kind: ProxyKind,
    /// Its program.
    pub program: PathBuf,
}

/// Returns the requested proxies that are installed, and a message for each one that is not.
///
/// # Errors
/// The meshgate binary or the baseline is missing.
pub fn find(options: &Options) -> anyhow::Result<(Vec<InstalledProxy>, Vec<String>)> {
    let beside = |name| std::env::current_exe().map(|own| own.with_file_name(name));
    let meshgate = match &options.meshgate {
        Some(path) => std::path::absolute(path)?,
        None => beside("meshgate")?,
    };
    ensure!(meshgate.is_file(), "{} does not exist: {}", meshgate.display(), ProxyKind::Meshgate.how());
    let mut present = vec![InstalledProxy { kind: ProxyKind::Meshgate, program: meshgate }];
    if let Some(path) = &options.baseline {
        ensure!(path.is_file(), "--baseline: {} is not a file", path.display());
        present.push(InstalledProxy { kind: ProxyKind::Baseline, program: std::path::absolute(path)? });
    }
    let mut absent = Vec::new();
    for kind in options.peers.iter().copied().filter(|kind| *kind != ProxyKind::Meshgate) {
        let program = match kind {
            ProxyKind::Control => Some(beside("control")?).filter(|path| path.is_file()),
            _ => in_path(kind.as_str()),
        };
        match program {
            Some(program) => present.push(InstalledProxy { kind, program }),
            None => absent.push(format!("skipping {}, which is not installed: {}", kind.as_str(), kind.how())),
        }
    }
    Ok((present, absent))
}

/// Looks for a program in `PATH` and the `sbin` folders.
fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/usr/local/sbin".into()]);
    folders.map(|folder| folder.join(name)).find(|path| path.is_file())
}

/// Returns the version line of each proxy.
pub fn versions(present: &[InstalledProxy]) -> Vec<String> {
    let version = |peer: &InstalledProxy| {
        let flag = match peer.kind {
            ProxyKind::Nginx | ProxyKind::Haproxy => "-v",
            ProxyKind::Meshgate => "--version",
            ProxyKind::Baseline => return format!("baseline {}", peer.program.display()),
            ProxyKind::Control => return "control (hyper)".to_owned(),
        };
        let output = Command::new(&peer.program).arg(flag).stdin(Stdio::null()).output();
        let text = output.map(|output| [output.stdout, output.stderr].concat()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        text.lines().find(|line| line.contains(char::is_numeric)).unwrap_or(peer.kind.as_str()).trim().to_owned()
    };
    present.iter().map(version).collect()
}

/// The inputs to a proxy's configuration.
#[derive(Debug)]
pub struct Setup<'a> {
    /// The folder for its files.
    pub folder: &'a Folder,
    /// The backend's address.
    pub backend: SocketAddr,
    /// The certificate that it presents.
    pub certificate: &'a Certificate,
    /// The workload.
    pub shape: &'a Workload,
    /// Number of meshgate's node.
    pub number: u8,
}

impl Setup<'_> {
    fn write(&self, name: &str, text: &str) -> anyhow::Result<PathBuf> {
        let path = self.folder.path(name);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }

    /// Starts a proxy on the cores of the calling thread. Returns the address that it will listen on.
    ///
    /// # Errors
    /// It can't be started.
    pub fn start(&self, peer: &InstalledProxy) -> anyhow::Result<(Running, SocketAddr)> {
        let address = match peer.kind {
            ProxyKind::Meshgate | ProxyKind::Baseline => {
                SocketAddr::from((Ipv4Addr::new(127, self.number, 1, 1), PORT))
            }
            _ => free_port()?,
        };
        let mut command = with_parent_death_signal(&peer.program);
        match peer.kind {
            ProxyKind::Meshgate | ProxyKind::Baseline => {
                command.args(["run", "--with-parent", "--config"]).arg(self.meshgate()?)
            }
            ProxyKind::Nginx => {
                let (config, folder) = (self.nginx(address)?, self.folder.path(""));
                command.arg("-p").arg(folder).arg("-e").arg(self.folder.path("logs/errors")).arg("-c").arg(config)
            }
            ProxyKind::Haproxy => command.args(["-db", "-f"]).arg(self.haproxy(address)?),
            ProxyKind::Control => {
                command.args([format!("--listen={address}"), format!("--backend={}", self.backend)]);
                command.arg(format!("--threads={}", self.shape.threads));
                command.arg(if self.shape.one_acceptor { "--accept=one" } else { "--accept=each" });
                if self.shape.tls {
                    command.arg("--tls").arg(self.pem()?);
                }
                &mut command
            }
        };
        let log = self.folder.path("logs").join(peer.kind.as_str());
        Ok((Running::start(peer.kind.as_str(), &mut command, log)?, address))
    }

    fn pem(&self) -> anyhow::Result<PathBuf> {
        self.write("certificate.pem", &format!("{}{}", self.certificate.chain, self.certificate.key))
    }

    fn meshgate(&self) -> anyhow::Result<PathBuf> {
        let node = format!("bench-{}", self.number);
        self.folder.put("all.yaml", &manifests::all(self.shape, &node, PORT, self.backend, self.certificate))?;
        let config = json!({
            "node": node, "number": self.number, "threads": self.shape.threads, "drainSeconds": 1,
            "source": self.folder.path("source"), "run": self.folder.path("run"), "state": self.folder.path("state"),
        });
        self.write("meshgate.yaml", &config.to_string())
    }

    fn nginx(&self, listen: SocketAddr) -> anyhow::Result<PathBuf> {
        // When started as root, nginx runs its worker as another user, who cannot enter the folder.
        let user = if rustix::process::geteuid().is_root() { "user root;" } else { "" };
        let folder = self.folder.path("");
        let folder = folder.display();
        let mut text = format!(
            "{user} worker_processes {}; daemon off; pid {folder}/nginx.pid;\nevents {{ worker_connections 8192; }}\n\
             http {{ access_log off; keepalive_requests 1000000000; keepalive_timeout 3600;\n\
             client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy; fastcgi_temp_path {folder}/fastcgi;\n\
             uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;\n\
             server_names_hash_max_size 262144; server_names_hash_bucket_size 128;\n\
             upstream u {{ server {}; keepalive 256; keepalive_requests 1000000000; }}\n\
             proxy_http_version 1.1; proxy_set_header Connection \"\"; proxy_set_header Host $host;\n\
             proxy_set_header X-Forwarded-For $remote_addr;\n",
            self.shape.threads, self.backend
        );
        let mut listen = listen.to_string();
        if self.shape.tls {
            let pem = self.pem()?;
            let pem = pem.display();
            listen.push_str(" ssl http2");
            let _ = write!(
                text,
                "ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3; ssl_ecdh_curve X25519;\n\
                 ssl_session_tickets off; ssl_session_cache off;\n"
            );
        }
        let pass = |prefix: &str| format!("location {prefix} {{ proxy_pass http://u; }}");
        // Writing to a string never fails.
        match self.shape.hosts {
            0 => drop(writeln!(text, "server {{ listen {listen}; {} }}", pass("/"))),
            hosts => (0..hosts).for_each(|host| {
                let (name, a, b) = (host_name(host), pass("/a/"), pass("/b/"));
                let _ = writeln!(text, "server {{ listen {listen}; server_name {name}; {a} {b} }}");
            }),
        }
        text.push_str("}\n");
        self.write("nginx.conf", &text)
    }

    fn haproxy(&self, listen: SocketAddr) -> anyhow::Result<PathBuf> {
        let mut bind = listen.to_string();
        if self.shape.tls {
            let options = "alpn h2,http/1.1 ssl-min-ver TLSv1.3 curves X25519 no-tls-tickets";
            let _ = write!(bind, " ssl crt {} {options}", self.pem()?.display());
        }
        let choose = match self.shape.hosts {
            0 => "default_backend b".to_owned(),
            hosts => {
                let prefixes = (0..hosts).map(|host| format!("{0}/a/ b\n{0}/b/ b\n", host_name(host)));
                let map = self.write("hosts.map", &prefixes.collect::<String>())?;
                format!("use_backend %[base,map_beg({})]", map.display())
            }
        };
        let text = format!(
            "global\n nbthread {}\n maxconn 8192\n tune.ssl.cachesize 0\n\
             defaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n http-reuse always\n\
             frontend f\n bind {bind}\n option forwardfor\n {choose}\n\
             backend b\n server s {}\n",
            self.shape.threads, self.backend
        );
        self.write("haproxy.cfg", &text)
    }
}

/// Picks a free port on 127.0.0.1. The kernel is unlikely to hand it out again soon.
fn free_port() -> anyhow::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").context("no free port")?;
    listener.local_addr().context("no free port")
}

/// Wraps a program in `setpriv`, if installed, so that the kernel terminates it when this process dies.
fn with_parent_death_signal(program: &Path) -> Command {
    match in_path("setpriv") {
        Some(setpriv) => {
            let mut command = Command::new(setpriv);
            command.args(["--pdeathsig", "TERM", "--"]).arg(program);
            command
        }
        None => Command::new(program),
    }
}
