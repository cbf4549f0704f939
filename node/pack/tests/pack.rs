//! Runs `cargo pack` on this clone, with small programs of the system in place of `meshgate` and `meshctl`.
//! `.ci/release-check` reads an image of the real programs with skopeo, and their chart with Helm.

#![allow(clippy::unwrap_used, reason = "an integration test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Command;

use aws_lc_rs::digest::{SHA256, digest};
use flate2::read::GzDecoder;
use serde_json::{Value, json};
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A folder with stand-ins for the programs, and a `cargo` that records how it was called and names them as its result.
struct Scratch(TempDir);

impl Scratch {
    fn new() -> Scratch {
        let scratch = Scratch(tempfile::tempdir().unwrap());
        symlink("/bin/true", scratch.path("meshgate")).unwrap();
        symlink("/bin/false", scratch.path("meshctl")).unwrap();
        let messages =
            ["meshgate", "meshctl"].map(|name| json!({"target": {"name": name}, "executable": scratch.path(name)}));
        fs::write(scratch.path("messages"), format!("{{}}\n{}\n{}\n", messages[0], messages[1])).unwrap();
        // `cargo build` thus runs `sh build`. An executable script could still be busy while another test starts a program.
        symlink("/bin/sh", scratch.path("cargo")).unwrap();
        let clone = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../..");
        for name in ["manifests", "LICENSE"] {
            symlink(clone.join(name), scratch.path(name)).unwrap();
        }
        fs::write(scratch.path("build"), "echo \"$*\" >arguments; env >environment; cat messages").unwrap();
        scratch
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    fn text(&self, name: &str) -> String {
        String::from_utf8(self.read(name)).unwrap()
    }

    /// Returns the standard output, or the error message.
    fn pack(&self, arguments: &str) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_meshgate-pack"));
        command.args(arguments.split_whitespace()).current_dir(self.0.path()).env("CARGO", self.path("cargo"));
        let output = command.output().unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }
}

struct File {
    mode: u32,
    bytes: Vec<u8>,
}

fn untar(archive: impl Read) -> BTreeMap<String, File> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(archive).entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).unwrap();
        files.insert(entry.path().unwrap().display().to_string(), File { mode: entry.header().mode().unwrap(), bytes });
    }
    files
}

fn sha256(bytes: &[u8]) -> String {
    format!("sha256:{}", digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}

struct Image {
    name: Value,
    config: Value,
    files: BTreeMap<String, File>,
}

/// Follows the descriptors from the index, and checks every digest and size.
fn read_image(archive: &[u8]) -> Image {
    let archive = untar(archive);
    let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
    let blob = |descriptor: &Value| {
        let bytes = &archive[&format!("blobs/{}", descriptor["digest"].as_str().unwrap().replace(':', "/"))].bytes;
        assert_eq!(descriptor["digest"], sha256(bytes));
        assert_eq!(descriptor["size"], bytes.len());
        bytes.as_slice()
    };
    let entry = &parse(&archive["index.json"].bytes)["manifests"][0];
    let manifest = parse(blob(entry));
    let config = parse(blob(&manifest["config"]));
    let mut layer = Vec::new();
    GzDecoder::new(blob(&manifest["layers"][0])).read_to_end(&mut layer).unwrap();
    assert_eq!(config["rootfs"]["diff_ids"], json!([sha256(&layer)]));
    Image { name: entry["annotations"]["io.containerd.image.name"].clone(), config, files: untar(layer.as_slice()) }
}

#[test]
fn the_folder_has_an_image_and_a_chart_that_names_it() {
    let scratch = Scratch::new();
    let printed = scratch.pack("--bin . --registry registry.example:5000/team --out out").unwrap();
    let name = format!("registry.example:5000/team/meshgate:{VERSION}");
    assert!(printed.contains(&format!("skopeo copy oci-archive:out/image.tar docker://{name}\n")), "{printed}");

    let image = read_image(&scratch.read("out/image.tar"));
    assert_eq!(image.name, name);
    assert_eq!(image.config["config"]["User"], "65532:65532");
    assert_eq!(image.files["usr/local/bin/meshgate"].mode, 0o755);
    assert_eq!(image.files["tmp"].mode, 0o1777);
    assert!(image.files.keys().any(|path| path.contains("libc.so")), "{:?}", image.files.keys());

    let chart = untar(GzDecoder::new(scratch.read(&format!("out/meshgate-{VERSION}.tgz")).as_slice()));
    let values = String::from_utf8_lossy(&chart["meshgate/values.yaml"].bytes);
    assert!(values.contains("repository: registry.example:5000/team/meshgate\n"));
    assert!(values.contains(&format!("architectures: [{}]\n", image.config["architecture"].as_str().unwrap())));
    assert!(chart.contains_key("meshgate/templates/checks/ports.yaml") && chart.contains_key("meshgate/LICENSE"));

    let manifests = untar(GzDecoder::new(scratch.read("out/manifests.tar.gz").as_slice()));
    let kustomization = String::from_utf8_lossy(&manifests["manifests/kustomization.yaml"].bytes);
    assert!(kustomization.contains("newName: registry.example:5000/team/meshgate\n"), "{kustomization}");
    assert!(!manifests.contains_key("manifests/tools"));

    assert!(scratch.text("out/gateway-api-crds.yaml").contains("name: httproutes.gateway.networking.k8s.io\n"));
    assert_eq!(scratch.read("out/meshctl"), scratch.read("meshctl"));
    assert_eq!(fs::metadata(scratch.path("out/meshctl")).unwrap().permissions().mode() & 0o777, 0o755);
}

#[test]
fn the_build_has_the_demos_profile_and_none_of_this_packages_variables() {
    let scratch = Scratch::new();
    let printed = scratch.pack("").unwrap();
    assert!(printed.contains("kind load image-archive target/pack/image.tar\n"), "{printed}");
    assert!(scratch.text("arguments").contains("--profile quick -p meshgate-node -p meshctl"));
    let environment = scratch.text("environment");
    assert!(!environment.contains("CARGO_PKG_") && !environment.contains("CARGO_MANIFEST_"));
}

/// One feature that only `meshctl` enables, in a crate such as tokio, would make `cargo pack` compile nearly everything again.
#[test]
fn meshctl_changes_no_feature_of_the_demos_dependencies() {
    let tree = |packages: &str| {
        let arguments = format!("tree --offline --edges=normal,build --prefix=none --format={{p}}:{{f}} {packages}");
        let output = Command::new(env!("CARGO")).args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().lines().map(|line| line.replace(" (*)", "")).collect::<BTreeSet<_>>()
    };
    let both = tree("-p meshgate-node -p meshctl");
    let changed: Vec<_> = tree("-p meshgate-node").into_iter().filter(|line| !both.contains(line)).collect();
    assert!(changed.is_empty(), "enable the features that meshctl adds to these for meshgate too: {changed:#?}");
}

#[test]
fn the_same_input_gives_the_same_bytes() {
    let [first, second] = [Scratch::new(), Scratch::new()];
    first.pack("--bin .").unwrap();
    second.pack("--bin .").unwrap();
    for name in ["target/pack/image.tar".to_owned(), format!("target/pack/meshgate-{VERSION}.tgz")] {
        assert!(first.read(&name) == second.read(&name), "{name} differs");
    }
}

#[test]
fn an_image_takes_further_files_programs_and_labels() {
    let scratch = Scratch::new();
    let additions = "--keep-debug --file LICENSE=/usr/share/doc/LICENSE --program /bin/sh --label a=b=c";
    scratch
        .pack(&format!("image --meshgate meshgate --meshctl meshctl --tag a.example/b:1 --out i.tar {additions}"))
        .unwrap();
    let image = read_image(&scratch.read("i.tar"));
    assert_eq!(image.config["config"]["Labels"], json!({"a": "b=c"}));
    assert_eq!(image.files["usr/local/bin/meshgate"].bytes, scratch.read("meshgate"));
    assert_eq!(image.files["usr/share/doc/LICENSE"].mode, 0o644);
    assert_eq!(image.files["bin/sh"].mode, 0o755);
}

#[test]
fn the_libraries_of_the_library_folder_are_preferred() {
    let scratch = Scratch::new();
    let libraries = |options: &str| {
        scratch.pack(&format!("--bin . --out out {options}")).unwrap();
        let mut files = read_image(&scratch.read("out/image.tar")).files;
        files.retain(|path, _| path.ends_with("/libc.so.6"));
        Vec::from_iter(files)
    };
    let mut copy = libraries("").remove(0).1.bytes;
    copy.extend(b"a mark");
    fs::create_dir(scratch.path("preferred")).unwrap();
    fs::write(scratch.path("preferred/libc.so.6"), copy).unwrap();
    let [(_, packed)] = &libraries("--library-folder preferred")[..] else { panic!("expected one C library") };
    assert!(packed.bytes.ends_with(b"a mark"));
}

#[test]
fn a_mistake_is_named_and_writes_no_image() {
    let scratch = Scratch::new();
    fs::write(scratch.path("build"), "exit 101").unwrap();
    let mistakes = [
        ("", "the build failed"),
        ("--registry team", "invalid --registry: 'team/meshgate' must be a host"),
        ("--bin absent", "cannot read absent/meshgate"),
        ("--bin . --profile release", "cannot be used with"),
        ("--bin . --program LICENSE", "LICENSE is not a program"),
        ("--bin . --file LICENSE=relative", "expected SOURCE=/DESTINATION"),
        ("--bin . --file LICENSE=/../outside", "without '..'"),
        ("--bin . --label key", "expected KEY=VALUE"),
        ("--bin . --out messages", "cannot create messages"),
    ];
    for (arguments, expected) in mistakes {
        let message = scratch.pack(arguments).unwrap_err();
        assert!(message.contains(expected), "{arguments}: {message}");
    }
    assert!(!scratch.path("target/pack/image.tar").exists());
    fs::remove_file(scratch.path("manifests")).unwrap();
    assert!(scratch.pack("--bin .").unwrap_err().contains("run this in a clone of meshgate"));
}
