//! `meshctl completion`: prints a shell's completion script. Also completes the arguments of the kubectl plugin.

use clap::{Arg, Command, ValueEnum};

use crate::failure::{Failure, Outcome};
use crate::screen::Screen;

const EXAMPLES: &str = "\
To load the completions in every shell, add this to its startup file:
  bash  source <(meshctl completion bash)
  zsh   source <(meshctl completion zsh)      # after compinit
  fish  meshctl completion fish | source";

/// Flags of `meshctl completion`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// The shell to print a script for
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// Prints the script for the command line `cli`.
pub fn run(cli: &Command, screen: &Screen, args: &Args) -> Result<Outcome, Failure> {
    let shell = match args.shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut visible(cli), "meshctl", &mut script);
    screen.write(&String::from_utf8_lossy(&script))?;
    Ok(Outcome::Success)
}

/// The command line without hidden subcommands, which the generated scripts would offer.
fn visible(cli: &Command) -> Command {
    Command::new("meshctl")
        .version(meshgate_version::description())
        .args(cli.get_arguments().cloned())
        .subcommands(cli.get_subcommands().filter(|verb| !verb.is_hide_set()).cloned())
}

/// The output that kubectl expects from a plugin's completer: the candidates for the last of `words`, one a line, and
/// then a directive that says whether the shell may complete file names.
pub fn for_kubectl(cli: &Command, words: &[String]) -> String {
    let mut cli = visible(cli);
    cli.build();
    let (typed, before) = words.split_last().map_or(("", words), |(typed, before)| (typed.as_str(), before));
    let command = before.iter().find_map(|word| cli.find_subcommand(word)).unwrap_or(&cli);
    let flags = |arg: &Arg| {
        arg.get_long().map(|long| format!("--{long}")).into_iter().chain(arg.get_short().map(|c| format!("-{c}")))
    };
    let values = |arg: &Arg| Vec::from_iter(arg.get_possible_values().iter().map(|value| value.get_name().to_owned()));
    let awaits_value = |arg: &&Arg| arg.get_action().takes_values() && flags(arg).any(|it| before.last() == Some(&it));
    let candidates: Vec<String> = match command.get_arguments().find(awaits_value) {
        Some(arg) => values(arg),
        None if typed.starts_with('-') => command.get_arguments().flat_map(flags).collect(),
        None => {
            let verbs = command.get_subcommands().map(|verb| verb.get_name().to_owned());
            verbs.chain(command.get_positionals().flat_map(values)).collect()
        }
    };
    let directive = if candidates.is_empty() { ":0\n" } else { ":4\n" };
    String::from_iter(candidates.iter().filter(|it| it.starts_with(typed)).map(|it| format!("{it}\n"))) + directive
}
