//! Completes kinds, object names and namespaces. Names come from a peer; without one there are none, and no error.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Arg, Args as _, Command, FromArgMatches as _};
use meshgate_core::object::ObjectKind;

use crate::connect::Mesh;
use crate::describe::client;
use crate::flags::Global;
use crate::kinds;

/// The longest that a key press waits, including the search for a peer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The flags that choose the peer.
const CONNECTION_FLAGS: [&str; 4] = ["server", "context", "kubeconfig", "system-namespace"];

/// The words before the cursor.
#[derive(Default)]
struct Line<'a> {
    /// The subcommand and its arguments.
    positionals: Vec<&'a str>,
    /// The values of flags, by long name.
    values: BTreeMap<&'a str, &'a str>,
    /// The flag whose value is being typed.
    open_flag: Option<&'a str>,
}

impl<'a> Line<'a> {
    fn parse(cli: &'a Command, words: &'a [String]) -> Self {
        let mut line = Self::default();
        for word in words {
            if let Some(flag) = line.open_flag.take() {
                line.values.insert(flag, word.as_str());
            } else if let Some((flag, value)) = word.split_once('=') {
                line.values.extend(flag_with_value(cli, flag).map(|flag| (flag, value)));
            } else if word.starts_with('-') {
                line.open_flag = flag_with_value(cli, word);
            } else {
                line.positionals.push(word.as_str());
            }
        }
        line
    }

    /// References to the objects of a kind, in the namespace of `-n` if there is one.
    fn references(&self, kind: ObjectKind) -> Vec<String> {
        // The caller may be inside a runtime already.
        std::thread::scope(|scope| scope.spawn(|| self.fetch(kind)).join().ok().flatten().unwrap_or_default())
    }

    fn fetch(&self, kind: ObjectKind) -> Option<Vec<String>> {
        let flags = CONNECTION_FLAGS.iter().filter_map(|flag| Some(format!("--{flag}={}", self.values.get(*flag)?)));
        let command = Global::augment_args(Command::new("meshctl").no_binary_name(true));
        let global = Global::from_arg_matches(&command.try_get_matches_from(flags).ok()?).ok()?;
        let namespace = self.values.get("namespace").copied().unwrap_or_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let references = runtime.block_on(async {
            let mesh = Mesh::new(&global).ok()?;
            tokio::time::timeout(TIMEOUT, client::references(&mesh, kind.name(), namespace)).await.ok()?.ok()
        });
        // A DNS lookup cannot be cancelled.
        runtime.shutdown_background();
        references
    }

    /// `namespace/name` of each object of a kind, or only the name after `-n`.
    fn names(&self, kind: ObjectKind) -> Vec<String> {
        let parts = if self.values.contains_key("namespace") { 3 } else { 2 };
        self.references(kind).iter().filter_map(|it| it.splitn(parts, '/').last()).map(str::to_owned).collect()
    }
}

/// The long name of the flag `word`, if it takes a value.
fn flag_with_value<'a>(cli: &'a Command, word: &str) -> Option<&'a str> {
    let mut all = cli.get_arguments().chain(cli.get_subcommands().flat_map(|verb| verb.get_arguments()));
    let is_named = |arg: &&Arg| arg.get_action().takes_values() && super::spellings(arg).iter().any(|it| it == word);
    all.find(is_named)?.get_long()
}

/// The candidates for the last of `words`.
pub fn candidates(cli: &Command, words: &[String]) -> Vec<String> {
    let Some((typed, before)) = words.split_last().filter(|(typed, _)| !typed.starts_with('-')) else {
        return Vec::new();
    };
    let line = Line::parse(cli, before);
    let names_of = |kind: &str| kinds::find(kind).map(|kind| line.names(kind)).unwrap_or_default();
    let mut found = match (line.open_flag, line.positionals.as_slice()) {
        (Some("namespace"), _) => line.names(ObjectKind::Namespace),
        (Some("gateway"), _) => line.names(ObjectKind::Gateway),
        (Some("backend"), _) | (None, ["endpoints"]) => line.names(ObjectKind::Service),
        (None, ["describe" | "wait", kind]) => names_of(kind),
        (Some("route"), _) | (None, ["describe" | "wait"]) => match typed.split_once('/') {
            Some((kind, _)) if kinds::find(kind).is_some() => {
                names_of(kind).iter().map(|name| format!("{kind}/{name}")).collect()
            }
            _ if line.open_flag.is_some() => {
                let names = line.names(ObjectKind::HttpRoute);
                let with_kind = names.iter().filter(|_| !typed.is_empty()).map(|name| format!("httproute/{name}"));
                with_kind.chain(names.iter().cloned()).collect()
            }
            _ => ObjectKind::ALL.iter().map(|kind| kind.name().to_ascii_lowercase()).collect(),
        },
        _ => Vec::new(),
    };
    // A rejected object can have any name, and a shell inserts a candidate without quotes.
    let is_plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-./".contains(c));
    found.retain(|name| name.starts_with(typed.as_str()) && is_plain(name));
    found
}
