//! The static program that the container runtime starts. It is no module: `build.rs` compiles it.

mod plugin;

fn main() -> std::process::ExitCode {
    plugin::run()
}
