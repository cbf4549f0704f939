//! `meshctl bug-report`: writes one archive with the state of an installation, and no keys or passwords.

mod archive;
mod fields;
mod kubernetes;
mod listings;
mod redact;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use serde::Serialize;

use self::archive::Archive;
use self::redact::Redactor;
use crate::connect::Mesh;
use crate::doctor::Installation;
use crate::doctor::cluster::Access;
use crate::failure::{Failure, Outcome};
use crate::flags::Global;
use crate::human;
use crate::screen::Screen;
use crate::table::plain;

/// The time after which collecting ends, and the archive is written with what it has.
const TIME_LIMIT: Duration = Duration::from_secs(300);

/// Flags of `meshctl bug-report`.
#[derive(clap::Args)]
pub struct Args {
    /// The archive to write, which must not exist [default: meshgate-bug-report-TIME.tar.gz]
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The number of latest lines to take from each container's log
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    log_lines: u32,
}

/// The document of `-o json` and `-o yaml`.
#[derive(Serialize)]
struct Written {
    /// The archive's path.
    file: String,
    /// The number of files in it.
    files: usize,
    /// What could not be collected, and why.
    missing: Vec<String>,
}

/// Writes the archive. What cannot be collected is listed in it, and is no error.
pub async fn run(global: &Global, mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("bug-report")?;
    let now = Timestamp::now();
    let folder = format!("meshgate-bug-report-{}", now.strftime("%Y%m%d-%H%M%S"));
    let path = args.file.unwrap_or_else(|| PathBuf::from(format!("{folder}.tar.gz")));
    let redactor = Redactor::new().map_err(|error| Failure::Local(io::Error::other(error)))?;
    let archive = Archive::create(&path, folder, now, redactor).map_err(|error| cannot_write(&path, &error))?;
    let collecting = tokio::time::timeout(TIME_LIMIT, collect(global, mesh, &archive, args.log_lines));
    tokio::select! {
        result = collecting => if result.is_err() {
            archive.note_missing("the rest", &format!("collecting ended after {TIME_LIMIT:?}"));
        },
        Ok(()) = tokio::signal::ctrl_c() => archive.note_missing("the rest", "collecting was interrupted"),
    }
    let (files, missing) = archive.finish().map_err(|error| {
        // This process created the file, and half an archive is of no use.
        let _ = std::fs::remove_file(&path);
        cannot_write(&path, &error)
    })?;
    print(screen, &Written { file: path.display().to_string(), files, missing })?;
    Ok(Outcome::Success)
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    let path = crate::table::clean(&path.display().to_string());
    match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::Usage(format!("{path} exists; remove it, or name another with --file"))
        }
        kind => Failure::Local(io::Error::new(kind, format!("cannot write {path}: {error}"))),
    }
}

async fn collect(global: &Global, mesh: &Mesh, archive: &Archive, log_lines: u32) {
    let installation = Installation::find(global, mesh).await;
    listings::versions(installation.peer.as_ref().ok(), archive);
    listings::doctor(installation.examine(&crate::doctor::Args::default()).await, archive);
    let from_mesh = async {
        match &installation.peer {
            Ok(peer) => listings::collect(peer, archive).await,
            Err(attempts) => {
                archive.note_missing("mesh/ and nodes/", &format!("no peer responds: {}", attempts.join("; ")))
            }
        }
    };
    let from_cluster = async {
        match &installation.access {
            Access::Open(cluster) => kubernetes::collect(cluster, archive, log_lines).await,
            Access::NotApplicable(reason) => archive.note_missing("cluster/ and logs/", reason),
            Access::Broken(_, error) => archive.note_missing("cluster/ and logs/", error),
        }
    };
    tokio::join!(from_mesh, from_cluster);
}

fn print(screen: &Screen, written: &Written) -> Result<(), Failure> {
    /// The README lists the rest.
    const SHOWN: usize = 10;
    if screen.is_document() {
        return screen.document(written);
    }
    let mut lines = vec![format!("Wrote {} with {}.", written.file, human::count(written.files, "file"))];
    lines.extend(written.missing.iter().take(SHOWN).map(|missing| format!("Not collected: {missing}")));
    if written.missing.len() > SHOWN {
        lines.push(format!("Its README.txt lists {} more that were not collected.", written.missing.len() - SHOWN));
    }
    lines.push(
        "Credentials are left out, but names, hosts, paths and addresses are not. Review it before sharing.".into(),
    );
    screen.lines(&Vec::from_iter(lines.iter().map(|line| vec![plain(line)])))
}
