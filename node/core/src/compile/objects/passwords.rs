//! Reports the lines of an htpasswd file that admit nobody. No finding quotes a line, which may hold a password.

use std::collections::BTreeSet;

use crate::compile::codes;
use crate::htpasswd;
use crate::object::{Finding, ObjectRef};

/// The most lines of one file that are reported.
const MAX_REPORTED: usize = 10;

/// The findings about the `file` in a `secret`, which a `field` of an `object` names.
pub(crate) fn findings(object: &ObjectRef, field: &str, secret: &ObjectRef, file: &[u8]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut names = BTreeSet::new();
    let mut has_users = false;
    for (number, line) in htpasswd::lines(file) {
        let user = str::from_utf8(line).ok().and_then(htpasswd::user);
        let problem = match user {
            None | Some(("", _)) => "does not have the form USER:HASH",
            Some((name, _)) if !names.insert(name) => "repeats the user of an earlier line",
            Some((_, hash)) if !htpasswd::is_supported(hash) => "has an unsupported hash or a cost above 14",
            Some((_, hash)) if !htpasswd::is_complete(hash) => "has a damaged hash",
            Some(_) => {
                has_users = true;
                continue;
            }
        };
        let position = match user.filter(|_| file.starts_with(htpasswd::FROM_MAP)) {
            Some((key, _)) => format!("the key {key:?}"),
            None => format!("line {number} of the password file"),
        };
        if findings.len() < MAX_REPORTED {
            let message = format!(
                "{position} in {secret} {problem}, so it admits nobody; set the password again with htpasswd -B"
            );
            findings.push(codes::PASSWORD_UNKNOWN.at(object, field, message));
        }
    }
    if !has_users {
        let message = format!(
            "{secret} has no usable user, so every request gets 401; create the file with htpasswd -B, and encode it in base64 at most once"
        );
        findings.push(codes::PASSWORDS_EMPTY.at(object, field, message));
    }
    findings
}
