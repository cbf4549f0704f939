//! The program that the container runtime starts as the CNI plugin. It runs the copy of `meshgate` in its own folder,
//! with the loader and libraries that are there. It is no module: `build.rs` links it statically, so it runs on any node.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, io};

fn main() -> ExitCode {
    let Err(error) = launch();
    eprintln!("meshgate-cni: cannot start meshgate: {error}");
    ExitCode::FAILURE
}

fn launch() -> io::Result<Infallible> {
    let launcher = env::current_exe()?;
    let [loader, program, libraries] = ["ld.so", "meshgate", ""].map(|name| launcher.with_file_name(name));
    let mut command = if loader.exists() {
        let mut command = Command::new(loader);
        command.arg("--library-path").args([libraries, program]);
        command
    } else {
        Command::new(program)
    };
    // A library that the node preloads was built for another C library.
    Err(command.arg("cni").env_remove("LD_PRELOAD").exec())
}
