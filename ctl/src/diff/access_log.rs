//! Reads the requests of an access log.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use meshgate_core::text;
use serde_json::Value;

use super::probes::Probe;
use crate::failure::Failure;
use crate::human;
use crate::output::diff::{ALL_HOSTS, Uncovered, UncoveredKind};

/// The distinct requests of some logs. A line has no port, so its request is tried on each port of its scheme.
#[derive(Default)]
pub struct AccessLog {
    /// By host, each with whether it came over TLS.
    requests: BTreeMap<String, BTreeSet<(bool, Probe)>>,
    /// The lines that could not be used.
    pub uncovered: Vec<Uncovered>,
}

impl AccessLog {
    /// Reads files, and `-` for standard input. A file without any request is an error.
    pub fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        let mut log = AccessLog::default();
        for path in paths {
            let name = path.display();
            let failed = |error: io::Error| io::Error::new(error.kind(), format!("cannot read {name}: {error}"));
            let bytes = bytes(path).map_err(failed).map_err(Failure::Local)?;
            let text = text::decode(&bytes).map_err(|problem| Failure::Usage(format!("{name} {problem}")))?;
            let mut used = 0;
            let mut skipped = 0;
            for line in text.lines().filter(|line| !line.trim().is_empty()) {
                // Log collectors put a time or a pod's name in front.
                match line.find('{').and_then(|start| serde_json::from_str(&line[start..]).ok()) {
                    Some(entry) => used += usize::from(log.add(&entry).is_some()),
                    None => skipped += 1,
                }
            }
            if used == 0 {
                return Err(Failure::Usage(format!("{name} has no line of JSON with a method, host and path")));
            }
            if skipped > 0 {
                let message = format!("{name}: skipped {} without JSON", human::count(skipped, "line"));
                log.uncovered.push(Uncovered::new(UncoveredKind::Log, ALL_HOSTS, message));
            }
        }
        Ok(log)
    }

    fn add(&mut self, entry: &Value) -> Option<()> {
        let field = |name: &str| entry[name].as_str().filter(|text| !text.is_empty());
        let host = field("host")?;
        let host = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
        let probe = Probe {
            headers: Vec::from_iter(field("user_agent").map(|agent| ("user-agent".to_owned(), agent.to_owned()))),
            method: field("method")?.to_owned(),
            target: field("path").filter(|path| path.starts_with('/'))?.to_owned(),
        };
        let tls = field("tls_version").is_some();
        self.requests.entry(host.trim_end_matches('.').to_ascii_lowercase()).or_default().insert((tls, probe));
        Some(())
    }

    /// The hosts of the requests.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.requests.keys()
    }

    /// The requests for a host that came with or without TLS.
    pub fn requests(&self, host: &str, tls: bool) -> Vec<Probe> {
        let all = self.requests.get(host).into_iter().flatten();
        all.filter(|(has_tls, _)| *has_tls == tls).map(|(_, probe)| probe.clone()).collect()
    }
}

fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    if path != Path::new("-") {
        return std::fs::read(path);
    }
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    Ok(bytes)
}
