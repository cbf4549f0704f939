//! Chooses the files of meshgate's image. It has no base image: the programs' libraries and the CA certificates come
//! from this machine, so the programs run on a node as they run here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{self, Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::json;

use crate::archive::{Archive, Entry};
use crate::oci::{self, Reference};
use crate::programs::Programs;

const MESHGATE: &str = "/usr/local/bin/meshgate";
const MESHCTL: &str = "/usr/local/bin/meshctl";
const TEXT_FILES: [(&str, &str); 3] = [
    ("/etc/passwd", "root:x:0:0:root:/root:/sbin/nologin\nnonroot:x:65532:65532:nonroot:/:/sbin/nologin\n"),
    ("/etc/group", "root:x:0:\nnonroot:x:65532:\n"),
    ("/etc/nsswitch.conf", "hosts: files dns\n"),
];
/// Debian and its derivatives keep the public CAs here, apart from those that an administrator has added.
const PUBLIC_CAS: &str = "/usr/share/ca-certificates/mozilla";
/// Where other distributions keep all CAs that the machine trusts.
const CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// What an image has beyond the two programs.
#[derive(Args)]
#[command(next_help_heading = "Additions to the image")]
pub(crate) struct Additions {
    /// One more file
    #[arg(long = "file", value_name = "SOURCE=/DESTINATION", value_parser = added_file)]
    files: Vec<AddedFile>,
    /// One more program, at the same path, with its libraries
    #[arg(long = "program", value_name = "FILE")]
    programs: Vec<PathBuf>,
    /// A folder whose libraries are preferred to those that this machine would load
    #[arg(long, value_name = "DIR")]
    library_folder: Option<PathBuf>,
    /// A label
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    labels: Vec<Label>,
    /// Keep the programs' debug information, for line numbers in backtraces
    #[arg(long)]
    keep_debug: bool,
}

#[derive(Clone)]
struct AddedFile {
    source: PathBuf,
    destination: PathBuf,
}

#[derive(Clone)]
struct Label {
    key: String,
    value: String,
}

fn added_file(text: &str) -> Result<AddedFile> {
    let (source, destination) = text.rsplit_once("=/").context("expected SOURCE=/DESTINATION")?;
    let is_plain = Path::new(destination).components().all(|part| matches!(part, Component::Normal(_)));
    ensure!(is_plain && !destination.is_empty(), "the destination must be the path of a file, without '..'");
    Ok(AddedFile { source: source.into(), destination: destination.into() })
}

fn label(text: &str) -> Result<Label> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).context("expected KEY=VALUE")?;
    Ok(Label { key: key.to_owned(), value: value.to_owned() })
}

/// Returns the image as an OCI archive.
pub(crate) fn pack(programs: &Programs, reference: &Reference, additions: &Additions) -> Result<Vec<u8>> {
    let mut files = Archive::default();
    files.add("/tmp", Entry::SharedFolder);
    for (path, text) in TEXT_FILES {
        files.add(path, Entry::File(text.into()));
    }
    // For backends that are verified with the system's roots.
    files.add("/etc/ssl/certs/ca-certificates.crt", Entry::File(ca_certificates(Path::new(PUBLIC_CAS), &CA_BUNDLES)?));

    let mut libraries = BTreeSet::new();
    for (source, destination) in [(&programs.meshgate, MESHGATE), (&programs.meshctl, MESHCTL)] {
        let program = read_program(source)?;
        let stripped = if additions.keep_debug { None } else { without_debug_information(source)? };
        files.add(destination, stripped.unwrap_or(program));
        libraries.extend(libraries_of(source, additions.library_folder.as_deref())?);
    }
    for source in &additions.programs {
        files.add(path::absolute(source)?, read_program(source)?);
        libraries.extend(libraries_of(source, additions.library_folder.as_deref())?);
    }
    for library in &libraries {
        files.add(without_parent_steps(library), Entry::read(library)?);
    }
    for file in &additions.files {
        files.add(&file.destination, Entry::read(&file.source)?);
    }

    let labels: BTreeMap<_, _> = additions.labels.iter().map(|label| (&label.key, &label.value)).collect();
    let mut environment = vec!["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned()];
    environment.extend(library_path(&libraries));
    let container = json!({"Entrypoint": [MESHGATE], "Env": environment, "User": "65532:65532", "WorkingDir": "/", "Labels": labels});
    oci::encode(reference, files, &container)
}

fn read_program(file: &Path) -> Result<Entry> {
    let entry = Entry::read(file)?;
    ensure!(
        matches!(&entry, Entry::Program(bytes) if bytes.starts_with(b"\x7fELF")),
        "{} is not a program",
        file.display()
    );
    Ok(entry)
}

/// The symbols stay, so that a backtrace names functions. Returns `None` if this machine has no `strip`.
fn without_debug_information(program: &Path) -> Result<Option<Entry>> {
    let folder = tempfile::tempdir().context("cannot create a temporary folder")?;
    let stripped = folder.path().join("program");
    match Command::new("strip").args(["--strip-debug", "-o"]).arg(&stripped).arg(path::absolute(program)?).status() {
        Ok(status) if status.success() => Ok(Some(Entry::Program(fs::read(&stripped)?))),
        Ok(_) => bail!("strip failed on {}; pass --keep-debug to go without it", program.display()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            eprintln!("warning: strip is missing, so {} keeps its debug information", program.display());
            Ok(None)
        }
        Err(error) => Err(error).context("cannot run strip"),
    }
}

/// The files that the dynamic loader would map, and the loader itself.
fn libraries_of(program: &Path, preferred: Option<&Path>) -> Result<Vec<PathBuf>> {
    // `cargo run` sets the variable to folders of the toolchain. `ldd` fails on a static program, and lists nothing.
    let search_path = preferred.map(path::absolute).transpose()?.unwrap_or_default();
    let ldd = Command::new("ldd").arg(path::absolute(program)?).env("LD_LIBRARY_PATH", search_path).output();
    let listing = ldd.context("cannot run ldd, which comes with the C library")?.stdout;
    parse_ldd(&String::from_utf8_lossy(&listing)).with_context(|| format!("{} cannot run here", program.display()))
}

fn parse_ldd(listing: &str) -> Result<Vec<PathBuf>> {
    if let Some(line) = listing.lines().find(|line| line.contains("not found")) {
        bail!("{}", line.trim());
    }
    Ok(listing.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect())
}

/// The image has no symbolic links, so there `a/../b` is `b`.
fn without_parent_steps(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}

/// The image has no `ld.so.cache`, so the loader must be told of folders that it does not search by itself.
fn library_path(libraries: &BTreeSet<PathBuf>) -> Option<String> {
    let is_searched = |folder: &str| {
        let folder = folder.strip_prefix("/usr").unwrap_or(folder);
        matches!(folder, "/lib" | "/lib64" | "/lib/x86_64-linux-gnu" | "/lib/aarch64-linux-gnu")
    };
    let folders =
        libraries.iter().filter_map(|library| Some(without_parent_steps(library).parent()?.to_str()?.to_owned()));
    let others: BTreeSet<String> = folders.filter(|folder| !is_searched(folder)).collect();
    (!others.is_empty()).then(|| format!("LD_LIBRARY_PATH={}", Vec::from_iter(others).join(":")))
}

/// Prefers the folder of public CAs, because a bundle may also have this machine's private ones.
fn ca_certificates(public: &Path, bundles: &[impl AsRef<Path>]) -> Result<Vec<u8>> {
    let files = fs::read_dir(public).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> = files.filter(|file| file.extension().is_some_and(|extension| extension == "crt")).collect();
    files.sort();
    if files.is_empty() {
        let bundle = bundles.iter().map(AsRef::as_ref).find(|bundle| bundle.is_file());
        let bundle = bundle.context("this machine has no CA certificates; install the package ca-certificates")?;
        eprintln!("warning: the image trusts the CAs of {}, with any private ones", bundle.display());
        files.push(bundle.to_owned());
    }
    let mut certificates = Vec::new();
    for file in files {
        certificates.extend(fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?);
        if !certificates.ends_with(b"\n") {
            certificates.push(b'\n');
        }
    }
    Ok(certificates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_names_of_the_loader_are_packed() {
        let listing = "\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /usr/lib/libc.so.6 (0x2)\n\
                       \t/lib64/ld-linux-x86-64.so.2 => /usr/lib64/ld-linux-x86-64.so.2 (0x3)\n";
        let expected = ["/usr/lib/libc.so.6", "/lib64/ld-linux-x86-64.so.2", "/usr/lib64/ld-linux-x86-64.so.2"];
        assert_eq!(parse_ldd(listing).unwrap(), expected.map(PathBuf::from));
        assert!(parse_ldd("\tstatically linked\n").unwrap().is_empty());
    }

    #[test]
    fn a_missing_library_is_named() {
        assert_eq!(parse_ldd("\tlibz.so.1 => not found\n").unwrap_err().to_string(), "libz.so.1 => not found");
    }

    #[test]
    fn only_unusual_library_folders_are_in_the_environment() {
        let mut libraries =
            BTreeSet::from(["/lib/x86_64-linux-gnu/libc.so.6", "/usr/lib64/libm.so.6"].map(PathBuf::from));
        assert_eq!(library_path(&libraries), None);
        libraries.insert("/opt/gcc/bin/../lib/libgcc_s.so.1".into());
        assert_eq!(library_path(&libraries).unwrap(), "LD_LIBRARY_PATH=/opt/gcc/lib");
    }

    #[test]
    fn the_machines_own_bundle_is_used_only_without_the_public_cas() {
        let folder = tempfile::tempdir().unwrap();
        let bundles = [folder.path().join("absent.pem"), folder.path().join("bundle.pem")];
        assert!(ca_certificates(folder.path(), &bundles).is_err());
        fs::write(&bundles[1], "private\n").unwrap();
        assert_eq!(ca_certificates(folder.path(), &bundles).unwrap(), b"private\n");
        fs::write(folder.path().join("b.crt"), "second\n").unwrap();
        fs::write(folder.path().join("a.crt"), "first").unwrap();
        assert_eq!(ca_certificates(folder.path(), &bundles).unwrap(), b"first\nsecond\n");
    }
}
