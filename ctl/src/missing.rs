//! Tells the user which peers' data a result lacks.

use std::collections::BTreeMap;

use meshgate_proto::admin::MissingNode;

use crate::table::clean;

/// The most nodes that one line names. `-o json` has all.
const MAX_NAMED: usize = 10;

/// Prints one warning to stderr for each distinct problem, and nothing if no node is missing.
pub fn report_missing(missing: &[MissingNode]) {
    for line in missing_lines(missing) {
        eprintln!("{line}");
    }
}

/// `warning: partial result: node-c is unreachable`, for each distinct problem.
pub fn missing_lines(missing: &[MissingNode]) -> Vec<String> {
    let mut by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in missing {
        by_problem.entry(&node.problem).or_default().push(&node.node);
    }
    let line = |(problem, nodes): (&str, Vec<&str>)| {
        let subject = match nodes.split_at_checked(MAX_NAMED) {
            Some((named, rest)) if !rest.is_empty() => format!("each of {} and {} more", named.join(", "), rest.len()),
            _ if nodes.len() > 1 => format!("each of {}", nodes.join(", ")),
            _ => nodes.concat(),
        };
        clean(&format!("warning: partial result: {subject} {problem}"))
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
        assert_eq!(missing_lines(&missing), expected);
    }
}
