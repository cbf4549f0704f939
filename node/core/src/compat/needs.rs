//! Keeps a restriction from opening when a conversion to the released types drops its fields.

use crate::snapshot::feature;

/// The features of 0.3.0. The released types have fields for no others.
const RELEASED: &[u32] = &[16, 17, 18, 20, 21, 22, 40, 50, 60, 61, 62, 63, 64, 65, 66, 67, 68, 69, 70, 71, 75];

/// Replaces each feature that was added after 0.3.0 with one that no version supports, so every table closes the route
/// or policy.
pub(super) fn released_needs<'a, C: FromIterator<u32>>(needs: impl IntoIterator<Item = &'a u32>) -> C {
    needs.into_iter().map(|need| released_need(*need, feature::SUPPORTED)).collect()
}

fn released_need(need: u32, supported: &[u32]) -> u32 {
    if supported.contains(&need) && !RELEASED.contains(&need) { feature::UNSUPPORTED } else { need }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_supported_feature_that_the_released_types_lack_becomes_unsupported() {
        let supported = [feature::ACCESS_RULES, 900];
        let converted = [feature::ACCESS_RULES, 900, 901].map(|need| released_need(need, &supported));
        assert_eq!(converted, [feature::ACCESS_RULES, feature::UNSUPPORTED, 901]);
    }
}
