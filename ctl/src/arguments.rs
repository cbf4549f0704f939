//! Accepts what users of kubectl type out of habit: `-n` or `-A` before the subcommand, `-A` anywhere, and `get`.

use std::ffi::OsString;

use clap::{Arg, Command};

use crate::kinds;

/// Rewrites a command line, which starts with the program's name, into the form that `root` parses.
pub fn normalize(root: &Command, words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words = Vec::from_iter(words).into_iter();
    let mut line = Vec::from_iter(words.next());
    let mut rest = Vec::new();
    let mut command = root;
    let mut follows_get = false;
    while command.has_subcommands() {
        let Some(word) = words.next() else { break };
        let text = word.to_string_lossy().into_owned();
        if is_namespace(&word) || is_all_namespaces(&word) {
            rest.push(word);
            if text == "-n" || text == "--namespace" {
                rest.extend(words.next());
            }
        } else if text == "get" {
            follows_get = true;
        } else if follows_get
            && command.find_subcommand(&text).is_none()
            && !has_name(root, words.as_slice())
            && let Some(listing) = listing_of(&text)
            && let Some(subcommand) = command.find_subcommand(listing[0])
        {
            line.extend(listing.into_iter().map(OsString::from));
            command = subcommand;
        } else if follows_get
            && command.find_subcommand(&text).is_none()
            && text.split('/').next().and_then(kinds::find).is_some()
            && let Some(describe) = command.find_subcommand("describe")
        {
            line.extend([OsString::from("describe"), word]);
            command = describe;
        } else {
            line.push(word);
            if let Some(subcommand) = command.find_subcommand(&text) {
                command = subcommand;
            } else if root.get_arguments().any(|flag| is_followed_by_value(flag, &text)) {
                line.extend(words.next());
            }
        }
    }
    rest.extend(words);
    // Without -n, a subcommand covers all namespaces anyway, unless it is about one object.
    let names_object = matches!(command.get_name(), "describe" | "wait");
    if !names_object
        && !command.get_arguments().any(|flag| flag.get_short() == Some('A'))
        && !rest.iter().any(is_namespace)
    {
        let mut flags = rest.iter().take_while(|word| *word != "--");
        if let Some(index) = flags.position(is_all_namespaces) {
            rest.remove(index);
        }
    }
    line.extend(rest);
    line
}

/// The subcommand, with its flags, that lists the objects of a kind.
fn listing_of(text: &str) -> Option<Vec<&'static str>> {
    let kind = kinds::find(text).filter(|_| !text.contains('/'))?;
    match kind.name() {
        name if kinds::ROUTE_KINDS.contains(&name) => Some(vec!["routes", "--kind", name]),
        "Gateway" | "IngressClass" => Some(vec!["gateways"]),
        name if name == "EndpointSlice" || kinds::SERVICE_KINDS.contains(&name) => Some(vec!["endpoints"]),
        _ => kind.is_policy().then(|| vec!["policies"]),
    }
}

/// Whether one of the words after `get KIND` is the name of an object, and not a flag or its value.
fn has_name(root: &Command, words: &[OsString]) -> bool {
    let flags = || root.get_subcommands().chain([root]).flat_map(Command::get_arguments);
    let mut words = words.iter().map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            return true;
        }
        if flags().any(|flag| is_followed_by_value(flag, &word)) {
            words.next();
        }
    }
    false
}

fn is_namespace(word: &OsString) -> bool {
    let text = word.to_string_lossy();
    text.starts_with("-n") || word == "--namespace" || text.starts_with("--namespace=")
}

fn is_all_namespaces(word: &OsString) -> bool {
    word == "-A" || word == "--all-namespaces"
}

fn is_followed_by_value(flag: &Arg, word: &str) -> bool {
    let is_long = flag.get_long().is_some_and(|long| word == format!("--{long}"));
    let is_short = flag.get_short().is_some_and(|short| word == format!("-{short}"));
    (is_long || is_short) && flag.get_action().takes_values()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn only_kubectl_habits_are_rewritten() {
        for [typed, parsed] in [
            ["m -n shop get routes -w", "m routes -n shop -w"],
            ["m get --namespace=shop routes", "m routes --namespace=shop"],
            ["m -n routes --context get gateways", "m --context get gateways -n routes"],
            ["m -nshop policy suggest", "m policy suggest -nshop"],
            ["m -A --no-headers routes", "m --no-headers routes -A"],
            ["m describe -A hr x", "m describe -A hr x"],
            ["m -A wait hr/x", "m wait -A hr/x"],
            ["m get httproute cart -n shop", "m describe httproute cart -n shop"],
            ["m peers -A", "m peers"],
            ["m explain get -- -A", "m explain get -- -A"],
        ] {
            let words = normalize(&Cli::command(), typed.split(' ').map(OsString::from));
            assert_eq!(words, Vec::from_iter(parsed.split(' ').map(OsString::from)));
        }
    }
}
