//! Which variables a group of snippets defines and reads.

use std::collections::BTreeSet;

use super::shown;
use super::syntax::{Directive, parse};
use crate::template::{Template, Variable};

/// Variables of ingress-nginx that the compiler or the authentication filter sets.
const PROVIDED: [&str; 7] =
    ["service_name", "service_port", "location_path", "auth_cookie", "proxy_host", "proxy_upstream_name", "subdomain"];

/// The names of the variables in texts that belong together, in lower case.
#[derive(Debug, Default)]
pub struct Variables {
    defined: BTreeSet<String>,
    read: BTreeSet<String>,
}

impl Variables {
    /// Collects the variables of snippets, and of other values that may read them.
    pub fn of(texts: &[&str]) -> Self {
        let mut all = Variables::default();
        for text in texts.iter().filter(|text| text.contains('$')) {
            match parse(text) {
                Ok(directives) => all.visit(&directives),
                Err(_) => all.read.extend(names_after(text, "$")),
            }
        }
        all
    }

    fn visit(&mut self, directives: &[Directive]) {
        for Directive { name, args, block, .. } in directives {
            let mut args = args.iter();
            if matches!(name.as_str(), "set" | "auth_request_set") {
                self.defined.extend(args.next().into_iter().flat_map(|name| names_after(name, "$")));
            }
            for arg in args {
                self.read.extend(names_after(arg, "$"));
                self.defined.extend(names_after(arg, "(?<").chain(names_after(arg, "(?P<")));
            }
            self.visit(block.as_deref().unwrap_or_default());
        }
    }

    /// Parses a value.
    ///
    /// # Errors
    /// It is invalid, or has a variable that nothing sets. The message continues a sentence about the value's owner.
    pub fn template(&self, text: &str) -> Result<Template, String> {
        let template = Template::parse(text).map_err(|why| format!("has an invalid value: {why}"))?;
        let unknown = template.variables().find_map(|variable| match variable {
            Variable::Custom(name) if !self.defined.contains(name) && !PROVIDED.contains(&name.as_str()) => Some(name),
            _ => None,
        });
        match unknown.map(|name| shown(&format!("${name}"))) {
            Some(name) => Err(format!("uses {name}, which is neither a supported variable nor set by a snippet")),
            None => Ok(template),
        }
    }

    pub(super) fn is_read(&self, name: &str) -> bool {
        self.read.contains(name)
    }
}

fn names_after(text: &str, mark: &'static str) -> impl Iterator<Item = String> {
    text.split(mark).skip(1).map(|rest| {
        let name = rest.trim_start_matches('{').chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_');
        name.map(|c| c.to_ascii_lowercase()).collect()
    })
}
