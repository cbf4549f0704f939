//! Packs the manifests, the Helm chart and the Gateway API CRDs of a clone, without Helm or kustomize.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::DEFAULT_REGISTRY;
use crate::archive::{Archive, Entry, gzip};
use crate::oci::{self, Reference};

/// The files of the folder `manifests`, by their path in it, changed to name one image and its architecture.
pub(crate) struct Manifests(BTreeMap<PathBuf, Entry>);

impl Manifests {
    pub(crate) fn read(clone: &Path, image: &Reference) -> Result<Manifests> {
        let mut manifests = Manifests(BTreeMap::new());
        manifests.add_folder(&clone.join("manifests"), Path::new(""), image)?;
        manifests.0.insert("chart/LICENSE".into(), Entry::read(&clone.join("LICENSE"))?);
        let values = manifests.text("chart/values.yaml")?;
        for line in [format!("repository: {}", image.repository), format!("tag: {}", image.tag)] {
            let is_set = values.lines().any(|own| own.trim() == line);
            ensure!(is_set, "the chart's values.yaml does not get '{line}'; run `.ci/chart --update`");
        }
        Ok(manifests)
    }

    fn add_folder(&mut self, source: &Path, packed: &Path, image: &Reference) -> Result<()> {
        for entry in fs::read_dir(source).with_context(|| format!("cannot read {}", source.display()))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = packed.join(&name);
            // Helm would render an editor's backup as a template. `tools` has the chart's tests and generators.
            if name.starts_with('.') || name.ends_with('~') || path == Path::new("tools") {
                continue;
            }
            if entry.path().is_dir() {
                self.add_folder(&entry.path(), &path, image)?;
                continue;
            }
            let file = match Entry::read(&entry.path())? {
                Entry::File(bytes) if name.ends_with(".yaml") => {
                    let text = String::from_utf8(bytes).with_context(|| format!("{} is not UTF-8", path.display()))?;
                    Entry::File(for_image(&text, image)?.into())
                }
                other => other,
            };
            self.0.insert(path, file);
        }
        Ok(())
    }

    pub(crate) fn text(&self, path: &str) -> Result<&str> {
        let file = self.0.get(Path::new(path)).with_context(|| format!("manifests/{path} is missing"))?;
        Ok(str::from_utf8(file.bytes())?)
    }

    /// Returns the whole folder as a compressed archive.
    pub(crate) fn archive(&self) -> Result<Vec<u8>> {
        self.pack("", "manifests")
    }

    /// Returns the chart in the format of `helm package`.
    pub(crate) fn chart(&self) -> Result<Vec<u8>> {
        self.pack("chart", "meshgate")
    }

    fn pack(&self, folder: &str, packed_name: &str) -> Result<Vec<u8>> {
        let mut archive = Archive::default();
        for (path, file) in &self.0 {
            if let Ok(inside) = path.strip_prefix(folder) {
                archive.add(Path::new(packed_name).join(inside), file.clone());
            }
        }
        gzip(&archive.into_tar()?)
    }

    /// Joins the files that the kustomization in `crds` lists.
    pub(crate) fn gateway_api_crds(&self) -> Result<String> {
        let files = self.text("crds/kustomization.yaml")?.lines().filter_map(|line| line.strip_prefix("- "));
        let documents = files.map(|file| self.text(&format!("crds/{file}"))).collect::<Result<Vec<_>>>()?;
        ensure!(!documents.is_empty(), "manifests/crds/kustomization.yaml lists no files");
        Ok(documents.iter().map(|document| format!("---\n{}\n", document.trim_end())).collect())
    }
}

/// Edits the text and not the parsed YAML, so that its comments stay.
fn for_image(yaml: &str, image: &Reference) -> Result<String> {
    // A pod on a node of another architecture could not start, and would block rollouts.
    let mut yaml = yaml.replace("[amd64, arm64]", &format!("[{}]", oci::architecture()?));
    for key in ["repository", "newName"] {
        yaml =
            yaml.replace(&format!("{key}: {DEFAULT_REGISTRY}/meshgate\n"), &format!("{key}: {}\n", image.repository));
    }
    Ok(yaml)
}
