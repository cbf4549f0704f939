//! Tells the user which peers' data a result lacks.

use std::collections::BTreeMap;

use meshgate_proto::admin::MissingNode;
use serde::Serialize;

use crate::human;
use crate::screen::note;
use crate::table::clean;

/// An entry of a document's `missing` field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Missing {
    /// The peer whose data is missing; `null` if the problem is not that of one peer.
    pub node: Option<String>,
    /// Why, such as `is unreachable` or `runs an older version`.
    pub problem: String,
}

impl Missing {
    /// Converts the `missing` field of a response.
    pub fn all(nodes: Vec<MissingNode>) -> Vec<Self> {
        nodes.into_iter().map(|it| Self { node: Some(it.node), problem: it.problem }).collect()
    }
}

/// Warns about missing peers whenever they change.
#[derive(Default)]
pub struct MissingReporter {
    reported: Vec<String>,
}

impl MissingReporter {
    /// Prints to stderr what differs from the previous call.
    pub fn report(&mut self, missing: &[Missing]) {
        let now = warnings(missing);
        if now.is_empty() && !self.reported.is_empty() {
            note("No peer is missing any more.");
        }
        now.iter().filter(|line| !self.reported.contains(line)).for_each(|line| note(line));
        self.reported = now;
    }
}

/// `warning: partial result: node-c is unreachable`, for each distinct problem.
pub fn warnings(missing: &[Missing]) -> Vec<String> {
    let mut by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for entry in missing {
        by_problem.entry(&entry.problem).or_default().extend(entry.node.as_deref());
    }
    let line = |(problem, nodes): (&str, Vec<&str>)| {
        let subject = match nodes[..] {
            [] => String::new(),
            [node] => format!("{node} "),
            _ => format!("each of {} ", human::some_of(&nodes)),
        };
        clean(&format!("warning: partial result: {subject}{problem}"))
    };
    by_problem.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_the_same_problem_share_a_bounded_line() {
        let node = |node: String, problem: &str| MissingNode { node, problem: problem.to_owned() };
        let mut missing = Vec::from_iter((0..12).map(|n| node(n.to_string(), "runs an older version")));
        missing.push(node("c\x1b".to_owned(), "is unreachable"));
        let expected = [
            "warning: partial result: c\\u{1b} is unreachable",
            "warning: partial result: each of 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 2 more runs an older version",
        ];
        assert_eq!(warnings(&Missing::all(missing)), expected);
    }
}
