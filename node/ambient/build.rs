//! Builds the CNI plugin, `src/cni/standalone.rs`. Cargo cannot link one program of a workspace statically.

use std::env;
use std::error::Error;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

const SOURCE: &str = "src/cni/standalone.rs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SOURCE}");
    println!("cargo::rerun-if-changed=src/cni/plugin");
    let program = PathBuf::from(env::var("OUT_DIR")?).join("plugin");
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.args([SOURCE, "--edition=2024", "--target", &env::var("TARGET")?, "-o"]).arg(&program);
    rustc.args(["-Ctarget-feature=+crt-static", "-Copt-level=s", "-Cpanic=abort", "-Cstrip=symbols"]);
    if let Some(linker) = env::var_os("RUSTC_LINKER") {
        rustc.arg([OsString::from("-Clinker="), linker].into_iter().collect::<OsString>());
    }
    let output = rustc.output()?;
    if !output.status.success() {
        // Some distributions package the static C library separately. Only the plugin's installer needs it.
        println!("cargo::warning=this build cannot install the CNI plugin. Is the static C library (libc.a) missing?");
        for line in String::from_utf8_lossy(&output.stderr).lines() {
            println!("cargo::warning={line}");
        }
        std::fs::write(program, [])?;
    }
    Ok(())
}
