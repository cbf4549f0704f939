//! `cargo pack`: from a clone to an image and a Helm chart, with nothing but Rust and a C compiler.
//!
//! `programs` builds `meshgate` and `meshctl`, `image` chooses the image's files, `oci` encodes them, and `manifests`
//! packs the chart and the CRDs. `.ci/release` and `conformance/image` use this program too.

mod archive;
mod image;
mod manifests;
mod oci;
mod programs;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand};

use crate::archive::{Entry, write_file};
use crate::manifests::Manifests;
use crate::oci::Reference;
use crate::programs::Programs;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The registry that the manifests name. It serves no images, so an image of this name is loaded onto the nodes.
const DEFAULT_REGISTRY: &str = "meshgate.dev";
/// The demo's profile.
const DEFAULT_PROFILE: &str = "quick";

/// Builds meshgate, and writes its image, its Helm chart, its manifests, the Gateway API CRDs and meshctl into a folder.
#[derive(Parser)]
#[command(bin_name = "cargo pack", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    folder: FolderOptions,
}

#[derive(Subcommand)]
enum Command {
    /// Packs only an image, of programs that are already built
    Image(ImageOptions),
}

#[derive(Args)]
struct FolderOptions {
    /// The Cargo profile: `quick` reuses the demo's build, and `release` is for production
    #[arg(long, default_value = DEFAULT_PROFILE)]
    profile: String,
    /// Take meshgate and meshctl from this folder instead of building them
    #[arg(long, value_name = "DIR", conflicts_with = "profile")]
    bin: Option<PathBuf>,
    /// The image is named REGISTRY/meshgate:VERSION, also in the chart and the manifests
    #[arg(long, default_value = DEFAULT_REGISTRY)]
    registry: String,
    /// The folder to write [default: target/pack in the clone]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    #[command(flatten)]
    additions: image::Additions,
}

#[derive(Args)]
struct ImageOptions {
    #[command(flatten)]
    programs: Programs,
    /// The name of the image
    #[arg(long, value_name = "NAME:TAG")]
    tag: Reference,
    /// The archive to write
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    additions: image::Additions,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.command {
        Some(Command::Image(options)) => pack_image(&options),
        None => pack_folder(&cli.folder),
    };
    if let Err(error) = result {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn pack_image(options: &ImageOptions) -> Result<()> {
    let image = image::pack(&options.programs, &options.tag, &options.additions)?;
    write_file(&options.out, &Entry::File(image))
}

fn pack_folder(options: &FolderOptions) -> Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "the image takes this machine's C library, so it needs Linux; build the Dockerfile"
    );
    let reference: Reference =
        format!("{}/meshgate:{VERSION}", options.registry).parse().context("invalid --registry")?;
    let current = env::current_dir().context("cannot find the current folder")?;
    let is_clone = |folder: &&Path| folder.join("manifests/chart/Chart.yaml").is_file();
    let clone = current.ancestors().find(is_clone).context("run this in a clone of meshgate")?;
    let out = options.out.clone().unwrap_or_else(|| clone.join("target/pack"));
    // Whatever can fail quickly comes before the build.
    let manifests = Manifests::read(clone, &reference)?;
    fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;

    let programs = match &options.bin {
        Some(folder) => Programs::in_folder(folder),
        None => Programs::build(clone, &options.profile)?,
    };
    let image = image::pack(&programs, &reference, &options.additions)?;
    write_file(&out.join("image.tar"), &Entry::File(image))?;
    write_file(&out.join(format!("meshgate-{VERSION}.tgz")), &Entry::File(manifests.chart()?))?;
    write_file(&out.join("gateway-api-crds.yaml"), &Entry::File(manifests.gateway_api_crds()?.into()))?;
    write_file(&out.join("namespace.yaml"), &Entry::File(manifests.text("base/namespace.yaml")?.into()))?;
    write_file(&out.join("manifests.tar.gz"), &Entry::File(manifests.archive()?))?;
    write_file(&out.join("meshctl"), &Entry::read(&programs.meshctl)?)?;

    let relative = out.strip_prefix(&current).ok().filter(|path| !path.as_os_str().is_empty());
    print_next_steps(relative.unwrap_or(&out), &reference, options);
    Ok(())
}

fn print_next_steps(folder: &Path, reference: &Reference, options: &FolderOptions) {
    let path = |name: &str| shell_word(&folder.join(name).to_string_lossy());
    println!("{} has the image {reference}, its chart, the Gateway API CRDs and meshctl.", folder.display());
    if options.bin.is_none() && options.profile == DEFAULT_PROFILE {
        println!("This build is for trying meshgate. For production, add --profile release.");
    }
    if options.registry == DEFAULT_REGISTRY {
        println!("\nTo install it on a kind cluster:\n");
        println!("  kind load image-archive {}", path("image.tar"));
    } else {
        println!("\nTo install it:\n");
        println!("  skopeo copy oci-archive:{} docker://{reference}", path("image.tar"));
    }
    println!("  kubectl apply --server-side -f {} -f {}", path("gateway-api-crds.yaml"), path("namespace.yaml"));
    println!("  helm install meshgate {} -n meshgate-system --wait", path(&format!("meshgate-{VERSION}.tgz")));
    println!("  {} peers", path("meshctl"));
    println!("\ndocs/getting-started.md explains each step.");
}

/// Quotes the text if a shell would otherwise split or expand it.
fn shell_word(text: &str) -> String {
    if text.chars().all(|letter| letter.is_alphanumeric() || "/._-".contains(letter)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
