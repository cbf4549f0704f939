//! Puts the findings that one mistake causes below that mistake.

use meshgate_proto::admin as proto;
use meshgate_wire::causes::{EFFECT, causes};

use crate::output::Finding;

/// One mistake.
pub struct Group<'a> {
    pub cause: &'a Finding,
    /// The findings that go away with the cause.
    pub effects: Vec<&'a Finding>,
}

impl Group<'_> {
    /// The text of the cause, and that of each effect after a mark.
    pub fn lines(&self, text: impl Fn(&Finding) -> String) -> Vec<String> {
        let effects = self.effects.iter().map(|effect| format!("{EFFECT} {}", text(effect)));
        std::iter::once(text(self.cause)).chain(effects).collect()
    }

    /// Whether the cause or one of its effects is an error.
    pub fn has_error(&self) -> bool {
        self.effects.iter().chain([&self.cause]).any(|finding| finding.severity == "error")
    }
}

/// Groups findings. Groups with an error come first, and otherwise the order stays.
pub fn grouped(findings: &[Finding]) -> Vec<Group<'_>> {
    let causes = causes(&Vec::from_iter(findings.iter().map(message)));
    let mut groups = Vec::from_iter(
        findings
            .iter()
            .enumerate()
            .map(|(index, cause)| (causes[index] == index).then(|| Group { cause, effects: Vec::new() })),
    );
    for (index, effect) in findings.iter().enumerate().filter(|(index, _)| causes[*index] != *index) {
        groups[causes[index]].iter_mut().for_each(|group| group.effects.push(effect));
    }
    let mut groups = Vec::from_iter(groups.into_iter().flatten());
    groups.sort_by_key(|group| !group.has_error());
    groups
}

fn message(finding: &Finding) -> proto::Finding {
    proto::Finding {
        code: finding.code.clone(),
        severity: finding.severity.clone(),
        kind: finding.object.kind.clone(),
        namespace: finding.object.namespace.clone(),
        name: finding.object.name.clone(),
        field: finding.field.clone().unwrap_or_default(),
        message: finding.message.clone(),
        origin: String::new(),
    }
}
