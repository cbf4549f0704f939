//! Pod and namespace labels, and label selectors.

use std::collections::BTreeSet;
use std::fmt;

/// A set of labels. They are stored as one string to save memory, because every peer holds the labels of all pods.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Labels(Box<str>);

impl Labels {
    /// Marks a namespace whose labels could not all be read. Kubernetes allows no label of this name.
    pub const INCOMPLETE: &str = "meshgate.dev/incomplete labels";

    /// The value of a label.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// All labels, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split_terminator('\n').filter_map(|line| line.split_once('='))
    }
}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for Labels {
    /// Skips labels that Kubernetes would reject and that this format cannot hold: an empty name, `=` in the name, or a
    /// newline.
    fn from_iter<I: IntoIterator<Item = (N, V)>>(labels: I) -> Self {
        let valid = |(name, value): &(N, V)| {
            !name.as_ref().contains(['=', '\n']) && !value.as_ref().contains('\n') && !name.as_ref().is_empty()
        };
        let labels = labels.into_iter().filter(valid);
        let mut lines: Vec<String> =
            labels.map(|(name, value)| format!("{}={}\n", name.as_ref(), value.as_ref())).collect();
        lines.sort_unstable();
        Labels(lines.concat().into())
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// A label selector (`matchLabels` and `matchExpressions`). Without requirements it selects everything.
#[derive(Clone, Debug, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct LabelSelector {
    /// All of these must match.
    pub requirements: Vec<LabelRequirement>,
}

/// One requirement of a label selector.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum LabelRequirement {
    /// The label exists with one of these values.
    In(String, Vec<String>),
    /// The label is absent or has none of these values.
    NotIn(String, Vec<String>),
    /// The label exists.
    Exists(String),
    /// The label does not exist.
    DoesNotExist(String),
}

/// The notation of `kubectl -l`, with the requirements sorted. The keys of node sets are derived from the same text, so
/// it must never change.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&selector_text(self.requirements.iter().map(requirement_text).collect()))
    }
}

/// Joins the texts of a selector's requirements.
pub(super) fn selector_text(requirements: BTreeSet<String>) -> String {
    Vec::from_iter(requirements).join(",")
}

/// The keys of node sets are derived from this text, so it must never change.
pub(super) fn requirement_text(requirement: &LabelRequirement) -> String {
    let with_values = |name: &str, values: &[String], one: &str, many: &str| {
        let values = Vec::from_iter(BTreeSet::from_iter(values.iter().map(|value| escaped(value))));
        match values.as_slice() {
            [value] => format!("{}{one}{value}", escaped(name)),
            _ => format!("{} {many} ({})", escaped(name), values.join(",")),
        }
    };
    match requirement {
        LabelRequirement::In(name, values) => with_values(name, values, "=", "in"),
        LabelRequirement::NotIn(name, values) => with_values(name, values, "!=", "notin"),
        LabelRequirement::Exists(name) => escaped(name),
        LabelRequirement::DoesNotExist(name) => format!("!{}", escaped(name)),
    }
}

/// Keeps an invalid label from reading as another selector.
fn escaped(text: &str) -> String {
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "-_./".contains(letter);
    text.chars().map(|it| if is_valid(it) { it.to_string() } else { it.escape_unicode().to_string() }).collect()
}

impl LabelSelector {
    /// Whether the selector matches these labels.
    pub fn selects(&self, labels: &Labels) -> bool {
        self.selects_by(|name| labels.get(name))
    }

    /// Whether the selector matches a namespace. If its labels are [incomplete](Labels::INCOMPLETE), a missing label
    /// meets no requirement.
    pub(crate) fn selects_namespace<'l>(&self, value: impl Fn(&str) -> Option<&'l str>) -> bool {
        let is_known = |requirement: &LabelRequirement| value(requirement.label()).is_some();
        self.selects_by(&value) && (value(Labels::INCOMPLETE).is_none() || self.requirements.iter().all(is_known))
    }

    /// Like [`LabelSelector::selects`], with a function that looks up labels by name.
    pub(crate) fn selects_by<'l>(&self, value: impl Fn(&str) -> Option<&'l str>) -> bool {
        self.requirements.iter().all(|requirement| requirement.is_met_by(value(requirement.label())))
    }
}

impl LabelRequirement {
    /// The name of the label that it tests.
    pub(crate) fn label(&self) -> &str {
        let (Self::In(name, _) | Self::NotIn(name, _) | Self::Exists(name) | Self::DoesNotExist(name)) = self;
        name
    }

    /// `value` is `None` if the object lacks the label.
    pub(crate) fn is_met_by(&self, value: Option<&str>) -> bool {
        let is_among = |values: &[String]| value.is_some_and(|value| values.iter().any(|known| known == value));
        match self {
            LabelRequirement::In(_, values) => is_among(values),
            LabelRequirement::NotIn(_, values) => !is_among(values),
            LabelRequirement::Exists(_) => value.is_some(),
            LabelRequirement::DoesNotExist(_) => value.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::NodeSelector;

    #[test]
    fn the_text_from_which_node_sets_derive_their_keys_never_changes() {
        let values = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
        let requirements = vec![
            LabelRequirement::In("zone".into(), values("b a b")),
            LabelRequirement::NotIn("tier".into(), values("y x")),
            LabelRequirement::In("pool".into(), values("a,b")),
            LabelRequirement::NotIn("os".into(), values("windows")),
            LabelRequirement::Exists("a.test/b-c_d".into()),
            LabelRequirement::DoesNotExist("spot".into()),
            LabelRequirement::In("zone".into(), values("a b")),
        ];
        let expected = r"!spot,a.test/b-c_d,os!=windows,pool=a\u{2c}b,tier notin (x,y),zone in (a,b)";
        assert_eq!(NodeSelector::new(requirements.clone()).id(), expected);
        assert_eq!(LabelSelector { requirements }.to_string(), expected);
    }

    #[test]
    fn labels_are_found_by_name_whatever_their_order() {
        let labels =
            Labels::from_iter([("team", "red"), ("app", "cart=1"), ("empty", ""), ("a\nb", "x"), ("c", "y\nz")]);
        assert_eq!(labels, Labels::from_iter([("app", "cart=1"), ("empty", ""), ("team", "red")]));
        let found = ["team", "app", "empty", "cart", ""].map(|name| labels.get(name));
        assert_eq!(found, [Some("red"), Some("cart=1"), Some(""), None, None]);
        assert_eq!(labels.iter().count(), 3);
    }
}
