//! Packs the Helm chart and the Gateway API CRDs of a clone, without Helm or kustomize.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::DEFAULT_REGISTRY;
use crate::archive::{Archive, Entry, gzip};
use crate::oci::{self, Reference};

/// Returns the chart as `helm package` would, with default values that name the image and its architecture.
pub(crate) fn chart(clone: &Path, image: &Reference) -> Result<Vec<u8>> {
    let source = clone.join("manifests/chart");
    let packed = Path::new("meshgate");
    let mut archive = Archive::default();
    add_folder(&mut archive, &source, packed)?;
    archive.add(packed.join("LICENSE"), Entry::read(&clone.join("LICENSE"))?);
    archive
        .add(packed.join("values.yaml"), Entry::File(values_for(&read(&source.join("values.yaml"))?, image)?.into()));
    gzip(&archive.into_tar()?)
}

/// Leaves out hidden files and editors' backups, which Helm would render as templates.
fn add_folder(archive: &mut Archive, source: &Path, packed: &Path) -> Result<()> {
    for entry in fs::read_dir(source).with_context(|| format!("cannot read {}", source.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name.ends_with('~') {
            continue;
        }
        if entry.path().is_dir() {
            add_folder(archive, &entry.path(), &packed.join(name))?;
        } else {
            archive.add(packed.join(name), Entry::read(&entry.path())?);
        }
    }
    Ok(())
}

/// Edits the text, so that `helm show values` keeps its comments.
fn values_for(values: &str, image: &Reference) -> Result<String> {
    ensure!(
        values.contains(&format!("\n  tag: {}\n", image.tag)),
        "the chart's image.tag must be {}, as in Cargo.toml; run `.ci/chart --update`",
        image.tag
    );
    let values = set(values, "repository", &format!("{DEFAULT_REGISTRY}/meshgate"), &image.repository)?;
    // A pod on a node of another architecture could not start, and would block rollouts.
    set(&values, "architectures", "[amd64, arm64]", &format!("[{}]", oci::architecture()?))
}

fn set(values: &str, key: &str, old: &str, new: &str) -> Result<String> {
    let line = format!("\n  {key}: {old}\n");
    ensure!(values.matches(&line).count() == 1, "the chart's values.yaml must have the line '{}' once", line.trim());
    Ok(values.replace(&line, &format!("\n  {key}: {new}\n")))
}

/// Joins the files that the kustomization in `manifests/crds` lists.
pub(crate) fn gateway_api_crds(clone: &Path) -> Result<Vec<u8>> {
    let folder = clone.join("manifests/crds");
    let kustomization = read(&folder.join("kustomization.yaml"))?;
    let files = kustomization.lines().filter_map(|line| line.strip_prefix("- "));
    let documents = files.map(|file| read(&folder.join(file))).collect::<Result<Vec<_>>>()?;
    ensure!(!documents.is_empty(), "the kustomization in {} lists no files", folder.display());
    Ok(documents.iter().map(|document| format!("---\n{}\n", document.trim_end())).collect::<String>().into())
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}
