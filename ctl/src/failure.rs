//! Exit codes and errors. An error states the likely cause, whether a retry is safe, and what to check.

use std::fmt;
use std::process::ExitCode;

use crate::program;
use crate::table::clean;

/// The result of a subcommand that completed and printed its output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Success: exit 0.
    Success,
    /// The mesh or an object has a problem, which was printed: exit 1.
    Finding,
    /// A check could not run, or a peer could not be reached, which was printed: exit 3.
    Incomplete,
    /// The awaited condition was not met in time: exit 4.
    TimedOut,
}

impl Outcome {
    /// `Finding` if there is a problem.
    pub fn finding_if(problem: bool) -> Self {
        if problem { Outcome::Finding } else { Outcome::Success }
    }

    /// The exit code.
    pub fn code(self) -> ExitCode {
        ExitCode::from(match self {
            Outcome::Success => 0,
            Outcome::Finding => 1,
            Outcome::Incomplete => 3,
            Outcome::TimedOut => 4,
        })
    }
}

/// A failed attempt to query one peer.
#[derive(Debug)]
pub struct Attempt {
    /// Its address, as given.
    pub server: String,
    /// The reason for the failure.
    pub problem: String,
    /// The peer accepted the connection but did not respond in time.
    pub timed_out: bool,
    /// The request may succeed on another peer.
    pub retryable: bool,
    /// The peer itself reported the problem, such as a leader that does not respond.
    pub responded: bool,
}

/// An error that kept a subcommand from completing.
#[derive(Debug)]
pub enum Failure {
    /// The command line is wrong: exit 2.
    Usage(String),
    /// No peer responded: exit 3, or 4 if one accepted the request and timed out.
    Unreachable(Vec<Attempt>),
    /// A peer responded with an error: exit 3.
    Refused {
        /// The peer's address, as given.
        server: String,
        /// Its error message.
        problem: String,
    },
    /// These peers responded, but none of them knows the call: exit 3.
    Older(Vec<String>),
    /// A peer's admin socket, which serves live traffic, cannot be used: exit 3.
    Socket {
        /// What went wrong.
        problem: String,
        /// The permission or step that is missing.
        advice: String,
    },
    /// The request needs a leader and there is none: exit 3.
    NoLeader,
    /// kubectl could not read the cluster: exit 3.
    Cluster(String),
    /// Something failed on this machine: exit 3.
    Local(std::io::Error),
}

impl Failure {
    /// The exit code.
    pub fn code(&self) -> ExitCode {
        ExitCode::from(match self {
            Failure::Usage(_) => 2,
            Failure::Unreachable(attempts) if attempts.iter().any(|attempt| attempt.timed_out) => 4,
            Failure::Unreachable(_) | Failure::Refused { .. } | Failure::NoLeader | Failure::Local(_) => 3,
            Failure::Cluster(_) | Failure::Older(_) | Failure::Socket { .. } => 3,
        })
    }

    /// What went wrong in one line, without advice.
    pub fn summary(&self) -> String {
        let text = match self {
            Failure::Usage(problem) | Failure::Cluster(problem) | Failure::Socket { problem, .. } => problem.clone(),
            Failure::Unreachable(attempts) => {
                Vec::from_iter(attempts.iter().map(|it| format!("{}: {}", it.server, it.problem))).join("; ")
            }
            Failure::Refused { server, problem } => format!("{server} returned an error: {problem}"),
            Failure::Older(servers) => format!(
                "every peer that responded runs an older version, which does not support this: {}",
                servers.join(", ")
            ),
            Failure::NoLeader => "the mesh has no leader".to_owned(),
            Failure::Local(problem) => problem.to_string(),
        };
        clean(&text)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SAFE: &str = "safe";
        if let Failure::Unreachable(attempts) = self {
            let responded = attempts.iter().any(|attempt| attempt.responded);
            f.write_str(if responded {
                "error: no peer could complete the request"
            } else {
                "error: no peer responded"
            })?;
            for attempt in attempts {
                write!(f, "\n  {}: {}", clean(&attempt.server), clean(&attempt.problem))?;
            }
        } else {
            write!(f, "error: {}", self.summary())?;
        }
        let (cause, retry, check) = match self {
            Failure::Usage(_) => return write!(f, "\nFor more information, try '{} --help'.", program::name()),
            Failure::Unreachable(attempts) if attempts.iter().any(|attempt| attempt.responded) => (
                "a peer responded, but it is not ready or cannot reach the leader",
                SAFE,
                "`meshctl leader` and `meshctl peers`",
            ),
            Failure::Unreachable(attempts) => (
                if attempts.iter().any(|attempt| attempt.timed_out) {
                    "a peer accepted the request but did not respond; it may be stopped, overloaded, or not meshgate"
                } else {
                    "the admin API is unreachable; traffic uses other ports and may be unaffected"
                },
                SAFE,
                "is the peer running? For the demo, run `meshgate demo` in another terminal; \
                 otherwise set --server or MESHCTL_SERVER to host:port or unix:PATH",
            ),
            Failure::Refused { .. } => (
                "a problem on that peer, or a version mismatch between it and meshctl",
                SAFE,
                "`meshctl version`, the peer's log, or try another peer with --server",
            ),
            Failure::Older(_) => (
                "meshctl is newer than these peers; traffic is unaffected",
                "safe, and succeeds once one of them is upgraded",
                "`meshctl version`, then name an upgraded peer with --server",
            ),
            Failure::Socket { advice, .. } => (
                "only a peer's admin socket serves live traffic, which shows other people's requests, and log levels",
                SAFE,
                advice.as_str(),
            ),
            Failure::NoLeader => (
                "no reconciler is elected; peers keep serving their current configuration",
                "safe and likely to succeed; an election takes a few seconds",
                "`meshctl leader`, `meshctl peers -o wide` for a peer with role reconciler, and its log",
            ),
            Failure::Cluster(_) => (
                "kubectl is missing, cannot reach the cluster, or may not read these objects",
                SAFE,
                "`kubectl get ingresses -A`, --context and --kubeconfig; or read manifests with -f",
            ),
            Failure::Local(_) => return write!(f, "\ncause: a local error on this machine\nretry: {SAFE}"),
        };
        write!(f, "\ncause: {cause}\nretry: {retry}\ncheck: {}", program::hint(check))
    }
}
