//! Writes the output: a file for each namespace, and never over an input or a file that somebody else wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use meshgate_api::manifests::Offline;
use serde_json::Value;

use super::earlier::lost_host;
use super::layout::yaml;
use crate::failure::Failure;
use crate::migrate::inputs::Inputs;
use crate::migrate::inventory::{name, namespace, text};

/// The first line of each file.
const HEADER: &str = "# Written by `meshctl migrate gateway-api`, which replaces this file while it has this line.";

/// Writes `NAMESPACE.yaml` files into a folder, and returns their paths. It writes none if it may not write one.
pub fn write(folder: &Path, manifests: &[Value], inputs: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files: BTreeMap<PathBuf, Vec<Value>> = BTreeMap::new();
    for manifest in manifests {
        files.entry(folder.join(format!("{}.yaml", namespace(manifest)))).or_default().push(manifest.clone());
    }
    if folder.is_file() {
        return Err(Failure::Usage(format!("{} is a file; give --write a folder", folder.display())));
    }
    // Until the folder exists, a path such as `new/..` leads nowhere.
    fs::create_dir_all(folder).map_err(|error| failed(folder, &error))?;
    let inputs = Inputs::find(inputs);
    for (path, manifests) in files.iter().filter(|(path, _)| path.symlink_metadata().is_ok()) {
        let problem = if inputs.contains(path) {
            "is an input".to_owned()
        } else if path.is_file() && has_header(path) {
            let Some(lost) = first_lost(path, manifests)? else { continue };
            format!("has {lost}, which this run does not generate")
        } else {
            "was not written by this command".to_owned()
        };
        return Err(Failure::Usage(format!("{} {problem}; give --write another folder", path.display())));
    }
    for (path, manifests) in &files {
        fs::write(path, format!("{HEADER}\n{}", yaml(manifests)?)).map_err(|error| failed(path, &error))?;
    }
    Ok(files.into_keys().collect())
}

/// The files of an earlier run in a folder that are not among the `written` ones.
pub fn outdated(folder: &Path, written: &[PathBuf]) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| !written.contains(path) && path.is_file() && has_header(path)).collect()
}

/// An object of an earlier run, or one of its hosts, that `manifests` lack. Its Ingress may be gone, so that it alone serves a host.
fn first_lost(path: &Path, manifests: &[Value]) -> Result<Option<String>, Failure> {
    let identity = |manifest: &Value| format!("{} {}", text(&manifest["kind"]), name(manifest));
    let (_, earlier) = Offline::read_with_manifests(&[path.to_owned()]).map_err(Failure::Local)?;
    let now = BTreeSet::from_iter(manifests.iter().map(identity));
    let lost_host = |object| Some(format!("{} for {}", identity(object), lost_host(object, manifests.iter())?));
    Ok(earlier.iter().map(identity).find(|object| !now.contains(object)).or_else(|| earlier.iter().find_map(lost_host)))
}

fn has_header(path: &Path) -> bool {
    let first = fs::File::open(path).ok().and_then(|file| BufReader::new(file).lines().next());
    first.is_some_and(|line| line.is_ok_and(|line| line == HEADER))
}

fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::Local(io::Error::other(format!("cannot write {}: {error}", path.display())))
}
