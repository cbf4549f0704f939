//! Reads the requests of an access log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;
use meshgate_core::text;
use serde_json::Value;

use super::probes::Probe;
use crate::failure::Failure;
use crate::human;
use crate::output::diff::{ALL_HOSTS, Uncovered, UncoveredKind};

/// The most distinct requests that are kept. Paths with IDs in them would otherwise fill the memory.
const MAX_REQUESTS: usize = 200_000;
/// A longer line is read in pieces, which are no JSON.
const MAX_LINE_BYTES: u64 = 1 << 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The lines of one file.
#[derive(Default)]
struct Counts {
    used: usize,
    skipped: usize,
}

/// The distinct requests of some logs. A line has no port, so its request is tried on each port of its scheme.
#[derive(Default)]
pub struct AccessLog {
    /// By host, each with whether it came over TLS.
    requests: BTreeMap<String, BTreeSet<(bool, Probe)>>,
    /// The number of all `requests`.
    distinct: usize,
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
            let Counts { used, skipped } = log.add_file(path).map_err(failed).map_err(Failure::Local)?;
            if used == 0 {
                return Err(Failure::Usage(format!("{name} has no line of JSON with a method, host and path")));
            }
            if skipped > 0 {
                let message = format!("{name}: skipped {} without JSON", human::count(skipped, "line"));
                log.uncovered.push(Uncovered::new(UncoveredKind::Log, ALL_HOSTS, message));
            }
        }
        if log.distinct >= MAX_REQUESTS {
            let message = format!("only the first {MAX_REQUESTS} distinct requests of the access log are compared");
            log.uncovered.push(Uncovered::new(UncoveredKind::Log, ALL_HOSTS, message));
        }
        Ok(log)
    }

    /// Reads one line at a time, because a log can be larger than the memory.
    fn add_file(&mut self, path: &Path) -> io::Result<Counts> {
        let (mut input, mut counts, mut bytes) = (open(path)?, Counts::default(), Vec::new());
        loop {
            bytes.clear();
            if input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes)? == 0 {
                return Ok(counts);
            }
            let Ok(text) = text::decode(&bytes) else {
                counts.skipped += 1;
                continue;
            };
            for line in text.lines().filter(|line| !line.trim().is_empty()) {
                // Log collectors put a time or a pod's name in front.
                match line.find('{').and_then(|start| serde_json::from_str(&line[start..]).ok()) {
                    Some(entry) => counts.used += usize::from(self.add(&entry).is_some()),
                    None => counts.skipped += 1,
                }
            }
        }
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
        if self.distinct < MAX_REQUESTS {
            let of_host = self.requests.entry(host.trim_end_matches('.').to_ascii_lowercase()).or_default();
            self.distinct += usize::from(of_host.insert((tls, probe)));
        }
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

/// Opens a file or standard input, and undoes gzip and UTF-16.
fn open(path: &Path) -> io::Result<impl BufRead> {
    let input: Box<dyn Read> = if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let (mut start, mut input) = peek(input)?;
    if start == GZIP_MAGIC {
        (start, input) = peek(Box::new(MultiGzDecoder::new(input)))?;
    }
    // A line begins with an ASCII character, so a zero byte shows UTF-16 without a byte order mark.
    let encoding = match start[..] {
        [1..=127, 0] => Some(encoding_rs::UTF_16LE),
        [0, 1..=127] => Some(encoding_rs::UTF_16BE),
        _ => None,
    };
    Ok(BufReader::new(DecodeReaderBytesBuilder::new().encoding(encoding).utf8_passthru(true).build(input)))
}

/// The first two bytes of an input, and the whole input.
fn peek(mut input: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut start = Vec::new();
    input.by_ref().take(2).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(io::Cursor::new(start).chain(input))))
}
