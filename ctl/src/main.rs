//! `meshctl` inspects a running mesh through the admin API of any peer. It is read-only and contacts the Kubernetes API
//! server only through kubectl, to find a peer or to read what `migrate` reports on. Each subcommand has its own file.

mod analyze;
mod bug_report;
mod cli;
mod connect;
mod doctor;
mod explain;
mod failure;
mod flags;
mod human;
mod kinds;
mod leader;
mod manifests;
mod mesh;
mod migrate;
mod missing;
mod output;
mod peers;
mod port_forward;
mod relay;
mod routes;
mod screen;
mod status;
mod table;
mod verify;
mod version;
mod wait;

use std::process::ExitCode;

use clap::Parser;

use crate::cli::{Cli, Verb};
use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::screen::Screen;

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // clap also reports --help and --version as errors; they print to stdout and exit with 0. If stdout is
            // closed, there is nowhere to report that.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match run(cli) {
        Ok(outcome) => outcome.code(),
        Err(failure) => {
            eprintln!("{failure}");
            failure.code()
        }
    }
}

/// Runs the subcommand on a single-threaded runtime.
fn run(cli: Cli) -> Result<Outcome, Failure> {
    let screen = Screen::new(&cli.global);
    if screen.format == Format::Markdown && !matches!(cli.verb, Verb::Migrate(_)) {
        return Err(Failure::Usage("only `migrate` supports -o markdown".to_owned()));
    }
    let mesh = Mesh::new(&cli.global)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::Local)?;
    let result = runtime.block_on(async {
        match cli.verb {
            Verb::Routes(args) => routes::run(&mesh, &screen, args).await,
            Verb::Explain(args) => explain::run(&mesh, &screen, args).await,
            Verb::Peers => peers::run(&mesh, &screen).await,
            Verb::Mesh(args) => mesh::run(&mesh, &screen, args).await,
            Verb::Verify => verify::run(&mesh, &screen).await,
            Verb::Leader => leader::run(&mesh, &screen).await,
            Verb::Wait(args) => wait::run(&mesh, &screen, args, cli.global.timeout).await,
            Verb::Analyze(args) => analyze::run(&mesh, &screen, args).await,
            Verb::Doctor(args) => doctor::run(&cli.global, &mesh, &screen, args).await,
            Verb::BugReport(args) => bug_report::run(&cli.global, &mesh, &screen, args).await,
            Verb::Migrate(args) => migrate::run(&cli.global, &screen, args).await,
            Verb::Status => status::run(&mesh, &screen).await,
            Verb::Version(args) => version::run(&mesh, &screen, args).await,
            Verb::Relay => relay::run(&mesh).await,
        }
    });
    // A read of standard input cannot be cancelled, so do not wait for one.
    runtime.shutdown_background();
    result
}
