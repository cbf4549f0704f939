//! `meshctl` inspects a running mesh through the admin API of any peer. It changes nothing but the peers' log level. It
//! contacts the Kubernetes API server only through kubectl, to find a peer or to read what `migrate`, `doctor` and
//! `bug-report` report on. Each subcommand has its own file.

// These macros panic if the reader has closed the pipe; `screen` does not.
#![deny(clippy::print_stderr, clippy::print_stdout)]

mod analyze;
mod arguments;
mod bug_report;
mod certs;
mod cli;
mod completion;
mod connect;
mod dashboard;
mod describe;
mod diff;
mod doctor;
mod endpoints;
mod explain;
mod explain_backend;
mod failure;
mod feed;
mod flags;
mod gateways;
mod human;
mod interrupt;
mod kinds;
mod kubectl;
mod leader;
mod listing;
mod log_level;
mod manifests;
mod mesh;
mod migrate;
mod missing;
mod output;
mod peers;
mod policies;
mod policy;
mod port_forward;
mod program;
mod relay;
mod route_failures;
mod routes;
mod screen;
mod stand_in;
mod status;
mod table;
mod tap;
mod terminal;
mod top;
mod verify;
mod version;
mod wait;
mod wrap;

use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use meshgate_core::printable::needs_escape;

use crate::cli::{Cli, Verb};
use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::screen::{Screen, note};

fn main() -> ExitCode {
    let words = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()));
    // Below, a failed write is ignored because there is nowhere to report it.
    if program::is_plugin_completer() {
        let _ = std::io::stdout().write_all(completion::for_kubectl(&Cli::command(), &words).as_bytes());
        return ExitCode::SUCCESS;
    }
    let command = Cli::command().bin_name(program::name());
    let line = arguments::normalize(&command, std::env::args_os());
    let matches = command.try_get_matches_from(line);
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        // clap also reports --help and --version as errors; they print to stdout and exit with 0.
        Err(error) => {
            if error.use_stderr() && words.iter().any(|word| word.contains(needs_escape)) {
                // clap quotes a wrong argument as it is.
                error.to_string().lines().for_each(note);
            } else {
                let _ = error.print();
            }
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match run(cli) {
        Ok(outcome) => outcome.code(),
        Err(failure) => {
            screen::print_failure(&failure);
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
            Verb::Gateways(args) => gateways::run(&mesh, &screen, args).await,
            Verb::Endpoints(args) => endpoints::run(&mesh, &screen, args).await,
            Verb::Certs(args) => certs::run(&mesh, &screen, args).await,
            Verb::Policies(args) => policies::run(&mesh, &screen, args).await,
            Verb::Describe(args) => describe::run(&mesh, &screen, args).await,
            Verb::Tap(args) => tap::run(&mesh, &screen, args).await,
            Verb::Top(args) => top::run(&mesh, &screen, args).await,
            Verb::Dashboard(args) => dashboard::run(&mesh, &screen, args).await,
            Verb::Explain(args) => explain::run(&mesh, &screen, args).await,
            Verb::Diff(args) => diff::run(&mesh, &screen, args).await,
            Verb::Peers(watch) => peers::run(&mesh, &screen, watch).await,
            Verb::Mesh(args) => mesh::run(&mesh, &screen, args).await,
            Verb::Policy(args) => policy::run(&mesh, &screen, args).await,
            Verb::Verify => verify::run(&mesh, &screen).await,
            Verb::Leader => leader::run(&mesh, &screen).await,
            Verb::Wait(args) => wait::run(&mesh, &screen, args, cli.global.timeout).await,
            Verb::Analyze(args) => analyze::run(&mesh, &screen, args).await,
            Verb::Doctor(args) => doctor::run(&cli.global, &mesh, &screen, args).await,
            Verb::BugReport(args) => bug_report::run(&cli.global, &mesh, &screen, args).await,
            Verb::Migrate(args) => migrate::run(&cli.global, &screen, args).await,
            Verb::LogLevel(args) => log_level::run(&mesh, &screen, args).await,
            Verb::Status => status::run(&mesh, &screen).await,
            Verb::Version(args) => version::run(&mesh, &screen, args).await,
            Verb::Completion(args) => completion::run(&Cli::command(), &screen, &args),
            Verb::Relay => relay::run(&mesh).await,
        }
    });
    // A read of standard input cannot be cancelled, so do not wait for one.
    runtime.shutdown_background();
    result
}
