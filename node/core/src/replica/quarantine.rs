//! Quarantine of resources that crash the process when applied. A resource becomes suspect after one crash and is
//! quarantined after two, or after four if there are many suspects.

use std::collections::BTreeSet;

use crate::snapshot::{Digest, Key};

/// Crashes while applying the same resources before they are quarantined.
const MAX_CRASHES: u32 = 2;
/// The threshold when there are more than [`FEW`] suspects, as in a full snapshot. It is higher because processes are
/// also killed for unrelated reasons.
const MAX_CRASHES_OF_MANY: u32 = 4;
const FEW: usize = 16;

/// A resource key and content hash. Quarantine is by content, so changing a resource releases it.
pub type ResourceFingerprint = (Key, Digest);

/// The resources being applied, and the number of earlier crashes that involved some of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suspects {
    /// Crashes so far.
    pub deaths: u32,
    /// The resources.
    pub pairs: Vec<ResourceFingerprint>,
}

/// The consequence of a crash during an apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrashOutcome {
    /// It may be a coincidence: store these suspects, separately from the marker.
    Suspect(Suspects),
    /// The crash repeats: quarantine these resources.
    Quarantine(Vec<ResourceFingerprint>),
}

impl Suspects {
    /// The crash marker to write before `pairs` are applied. The crash count carries over if any suspect is among them.
    #[must_use]
    pub fn mark(&self, pairs: Vec<ResourceFingerprint>) -> Suspects {
        let again = self.pairs.iter().any(|pair| pairs.contains(pair));
        Suspects { deaths: if again { self.deaths } else { 0 }, pairs }
    }

    /// Handles a marker found at startup, which means that the last process crashed during an apply. The result must
    /// not be stored as a marker, or the next start would count the same crash again. Only resources that were also
    /// suspects `before` are quarantined.
    pub fn died(self, before: &Suspects) -> CrashOutcome {
        let deaths = self.deaths.saturating_add(1);
        if deaths < MAX_CRASHES {
            return CrashOutcome::Suspect(Suspects { deaths, ..self });
        }
        let known: BTreeSet<&ResourceFingerprint> = before.pairs.iter().collect();
        let (again, others): (Vec<_>, Vec<_>) = self.pairs.into_iter().partition(|pair| known.contains(pair));
        // The earlier list of suspects may have been lost.
        let pairs = if again.is_empty() { others } else { again };
        match pairs.len() > FEW && deaths < MAX_CRASHES_OF_MANY {
            true => CrashOutcome::Suspect(Suspects { deaths, pairs }),
            false => CrashOutcome::Quarantine(pairs),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Kind;

    fn pair(name: &str) -> ResourceFingerprint {
        (Key::new(Kind::Service, "a", name), Digest::default())
    }

    #[test]
    fn two_deaths_of_the_same_quarantine_it() {
        let first = Suspects::default().mark(vec![pair("bad"), pair("x")]);
        let CrashOutcome::Suspect(suspects) = first.died(&Suspects::default()) else { panic!("one death is chance") };
        // Unrelated resources restart the count.
        assert_eq!(suspects.mark(vec![pair("y")]).deaths, 0);
        let again = suspects.mark(vec![pair("bad"), pair("y")]);
        assert_eq!(again.clone().died(&suspects), CrashOutcome::Quarantine(vec![pair("bad")]), "y is innocent");
        assert_eq!(again.died(&Suspects::default()), CrashOutcome::Quarantine(vec![pair("bad"), pair("y")]));
    }

    #[test]
    fn many_are_not_held_back_for_two_deaths() {
        let all: Vec<ResourceFingerprint> = (0..100).map(|number| pair(&number.to_string())).collect();
        let mut before = Suspects::default();
        for deaths in 1..4 {
            let CrashOutcome::Suspect(suspects) = before.mark(all.clone()).died(&before) else {
                panic!("after {deaths}")
            };
            assert_eq!((suspects.deaths, suspects.pairs.len()), (deaths, 100));
            before = suspects;
        }
        // A later, smaller batch narrows down the suspects.
        let few = before.mark(all[..2].to_vec());
        assert_eq!(few.died(&before), CrashOutcome::Quarantine(all[..2].to_vec()));
    }
}
