//! Reads Calico's selector expressions, such as `team == 'red' && !has(trial)`, as the namespaces that they may select.

use super::scope::{NAME_LABEL, Scope, Test};

/// The deepest nesting that is read.
const MAX_DEPTH: usize = 32;

/// Whose labels an expression tests.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Subject {
    Namespace,
    /// A pod or a host's interface.
    Endpoint,
}

impl Subject {
    /// The label of the namespace that a key stands for.
    fn namespace_label(self, key: &str) -> Option<&str> {
        match (self, key) {
            (Subject::Namespace, "projectcalico.org/name")
            | (Subject::Endpoint, "projectcalico.org/namespace" | "pcns.projectcalico.org/name") => Some(NAME_LABEL),
            (Subject::Namespace, _) => Some(key),
            (Subject::Endpoint, _) => key.strip_prefix("pcns."),
        }
    }
}

/// An empty expression selects everything, and so does one that cannot be read.
pub(super) fn scope(expression: &str, subject: Subject) -> Scope {
    let mut parser = Parser { rest: expression, subject, depth: 0 };
    parser.alternatives(false).filter(|_| parser.rest.trim().is_empty()).unwrap_or_default()
}

/// Negations are passed down to the single tests, because the opposite of "may match" is not "cannot match".
struct Parser<'a> {
    rest: &'a str,
    subject: Subject,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self, is_negated: bool) -> Option<Scope> {
        let mut parts = vec![self.conjunction(is_negated)?];
        while self.take("||") {
            parts.push(self.conjunction(is_negated)?);
        }
        Some(if is_negated { Scope::all(parts) } else { Scope::any(parts) })
    }

    fn conjunction(&mut self, is_negated: bool) -> Option<Scope> {
        let mut parts = vec![self.term(is_negated)?];
        while self.take("&&") {
            parts.push(self.term(is_negated)?);
        }
        Some(if is_negated { Scope::any(parts) } else { Scope::all(parts) })
    }

    fn term(&mut self, mut is_negated: bool) -> Option<Scope> {
        while self.take("!") {
            is_negated = !is_negated;
        }
        if self.take("(") {
            self.depth = Some(self.depth + 1).filter(|depth| *depth <= MAX_DEPTH)?;
            let inner = self.alternatives(is_negated)?;
            self.depth -= 1;
            return self.take(")").then_some(inner);
        }
        let word = self.word();
        if !self.take("(") {
            let (test, is_opposite) = self.comparison().filter(|_| !word.is_empty())?;
            return Some(self.label(word, test, is_negated != is_opposite));
        }
        let constant = |value: bool| if value == is_negated { Scope::Nowhere } else { Scope::Everywhere };
        let scope = match (word, self.word()) {
            ("all", "") => constant(true),
            // It selects what is in no namespace.
            ("global", "") if self.subject == Subject::Namespace => constant(false),
            ("has", key) if !key.is_empty() => self.label(key, Test::Exists, is_negated),
            _ => return None,
        };
        self.take(")").then_some(scope)
    }

    /// The test, and whether the operator means its opposite.
    fn comparison(&mut self) -> Option<(Test, bool)> {
        let is_unequal = self.take("!=");
        if is_unequal || self.take("==") {
            return Some((Test::In(vec![self.string()?]), is_unequal));
        }
        Some(match self.word() {
            "in" => (Test::In(self.set()?), false),
            "not" if self.word() == "in" => (Test::In(self.set()?), true),
            "contains" => (Test::Contains(self.string()?), false),
            "starts" if self.word() == "with" => (Test::StartsWith(self.string()?), false),
            "ends" if self.word() == "with" => (Test::EndsWith(self.string()?), false),
            _ => return None,
        })
    }

    fn label(&self, key: &str, test: Test, is_negated: bool) -> Scope {
        self.subject.namespace_label(key).map(|key| Scope::label(key, test, is_negated)).unwrap_or_default()
    }

    fn set(&mut self) -> Option<Vec<String>> {
        self.take("{").then_some(())?;
        let mut values = Vec::new();
        while !self.take("}") {
            values.push(self.string()?);
            self.take(",");
        }
        Some(values)
    }

    /// Calico's strings have no escapes.
    fn string(&mut self) -> Option<String> {
        let quote = ["'", "\""].into_iter().find(|quote| self.take(quote))?;
        let (text, rest) = self.rest.split_once(quote)?;
        self.rest = rest;
        Some(text.to_owned())
    }

    /// A label's key or a keyword. It is empty if neither follows.
    fn word(&mut self) -> &'a str {
        let text = self.rest.trim_start();
        self.rest = text.trim_start_matches(|next: char| next.is_ascii_alphanumeric() || "_./-".contains(next));
        &text[..text.len() - self.rest.len()]
    }

    fn take(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::scope::tests::selected;
    use super::*;

    const ALL: &str = "shop bank kube-system";

    #[test]
    fn an_expression_on_namespaces_is_evaluated() {
        for (expression, expected) in [
            ("all()", ALL),
            ("global()", ""),
            ("!global()", ALL),
            ("team == 'red'", "shop"),
            (r#"team!="red""#, "bank kube-system"),
            ("!has(team)", "kube-system"),
            ("team in {'red', 'blue'} && team not in {'red'}", "bank"),
            ("team == 'red' || team == 'blue' && !all()", "shop"),
            ("!(team == 'red' || !has( team ))", "bank"),
            ("projectcalico.org/name starts with 'kube-'", "kube-system"),
            ("kubernetes.io/metadata.name ends with 'op' || team contains 'lu'", "shop bank"),
        ] {
            assert_eq!(selected(&scope(expression, Subject::Namespace)), expected, "{expression}");
        }
    }

    #[test]
    fn a_label_of_a_pod_may_match_in_any_namespace_even_if_it_is_negated() {
        for (expression, expected) in [
            ("team == 'red'", ALL),
            ("!(team == 'red')", ALL),
            ("app == 'a' && projectcalico.org/namespace == 'bank'", "bank"),
            ("app == 'a' || projectcalico.org/namespace == 'bank'", ALL),
            ("!(app == 'a' && projectcalico.org/namespace == 'bank')", ALL),
            ("!(app == 'a' || pcns.team == 'red')", "bank kube-system"),
            ("!has(projectcalico.org/namespace)", ""),
        ] {
            assert_eq!(selected(&scope(expression, Subject::Endpoint)), expected, "{expression}");
        }
    }

    #[test]
    fn what_cannot_be_read_selects_everything() {
        let deep = format!("{}!all(){}", "(".repeat(10_000), ")".repeat(10_000));
        for expression in ["", "team = 'x'", "team == 'x", "team in {'x'", "!all() x", "(!all()", "new(x)", "é", &deep]
        {
            assert_eq!(scope(expression, Subject::Namespace), Scope::Everywhere, "{expression}");
        }
    }
}
