//! `meshctl completion`: prints a shell's completion script. Also completes the arguments of the kubectl plugin.

mod names;

use clap::{Arg, Command, ValueEnum};

use crate::failure::{Failure, Outcome};
use crate::screen::Screen;

const EXAMPLES: &str = "\
To load the completions in every shell, add this to its startup file:
  bash  source <(meshctl completion bash)
  zsh   source <(meshctl completion zsh)      # after compinit
  fish  meshctl completion fish | source";

/// The scripts put the command line up to the cursor in this variable, to get the names that complete it.
const LINE_VARIABLE: &str = "MESHCTL_COMPLETE";

/// The start of the generated function in bash and zsh.
const FUNCTION: &str = "_meshctl() {\n";

const BASH_NAMES: &str = r#"    COMPREPLY=($(MESHCTL_COMPLETE="${COMP_LINE:0:COMP_POINT}" "$1" completion bash 2>/dev/null))
    [[ ${#COMPREPLY[@]} -gt 0 ]] && return 0
"#;
const ZSH_NAMES: &str = r#"    local -a names
    names=($(MESHCTL_COMPLETE="${words[1,CURRENT-1]} $PREFIX" "${words[1]}" completion zsh 2>/dev/null))
    (( $#names )) && compadd -a names && return 0
"#;
const FISH_NAMES: &str =
    "complete -c meshctl -a '(env MESHCTL_COMPLETE=(commandline -cp) meshctl completion fish 2>/dev/null)'\n";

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

/// Prints the script for the command line `cli`, or the names that a script asks for.
pub fn run(cli: &Command, screen: &Screen, args: &Args) -> Result<Outcome, Failure> {
    if let Some(line) = std::env::var_os(LINE_VARIABLE) {
        let line = line.to_string_lossy();
        let mut words = Vec::from_iter(line.split_whitespace().skip(1).map(str::to_owned));
        words.extend(line.ends_with(' ').then(String::new));
        screen.names(names::candidates(cli, &words))?;
        return Ok(Outcome::Success);
    }
    let shell = match args.shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut visible(cli), "meshctl", &mut script);
    let script = String::from_utf8_lossy(&script);
    screen.write(&match args.shell {
        Shell::Bash => script.replacen(FUNCTION, &format!("{FUNCTION}{BASH_NAMES}"), 1),
        Shell::Zsh => script.replacen(FUNCTION, &format!("{FUNCTION}{ZSH_NAMES}"), 1),
        Shell::Fish => format!("{script}{FISH_NAMES}"),
    })?;
    Ok(Outcome::Success)
}

/// The command line without hidden subcommands, which the generated scripts would offer.
fn visible(cli: &Command) -> Command {
    Command::new("meshctl")
        .version(meshgate_version::description())
        .args(cli.get_arguments().cloned())
        .subcommands(cli.get_subcommands().filter(|verb| !verb.is_hide_set()).cloned())
}

/// The long and the short form of a flag.
fn spellings(arg: &Arg) -> Vec<String> {
    arg.get_long().map(|long| format!("--{long}")).into_iter().chain(arg.get_short().map(|c| format!("-{c}"))).collect()
}

/// The output that kubectl expects from a plugin's completer: the candidates for the last of `words`, one a line, and
/// then a directive that says whether the shell may complete file names.
pub fn for_kubectl(cli: &Command, words: &[String]) -> String {
    let mut cli = visible(cli);
    cli.build();
    let (typed, before) = words.split_last().map_or(("", words), |(typed, before)| (typed.as_str(), before));
    let command = before.iter().find_map(|word| cli.find_subcommand(word)).unwrap_or(&cli);
    let values = |arg: &Arg| Vec::from_iter(arg.get_possible_values().iter().map(|value| value.get_name().to_owned()));
    let awaits_value =
        |arg: &&Arg| arg.get_action().takes_values() && spellings(arg).iter().any(|it| before.last() == Some(it));
    let mut candidates: Vec<String> = match command.get_arguments().find(awaits_value) {
        Some(arg) => values(arg),
        None if typed.starts_with('-') => command.get_arguments().flat_map(spellings).collect(),
        None => {
            let verbs = command.get_subcommands().map(|verb| verb.get_name().to_owned());
            verbs.chain(command.get_positionals().flat_map(values)).collect()
        }
    };
    candidates.extend(names::candidates(&cli, words));
    let directive = if candidates.is_empty() { ":0\n" } else { ":4\n" };
    String::from_iter(candidates.iter().filter(|it| it.starts_with(typed)).map(|it| format!("{it}\n"))) + directive
}
