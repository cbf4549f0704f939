//! Translates the RequestMirror filter.

use meshgate_core::intent;

use super::backend_ref::reference;
use super::check::Checker;
use super::code;
use crate::types::MirrorFilter;

/// Translates a RequestMirror filter. `index` is its position in the filter list.
pub(super) fn mirror(at: &str, index: usize, filter: MirrorFilter, check: &mut Checker) -> intent::Filter {
    let backend = reference(&format!("{at}.backendRef"), filter.backend_ref, check);
    let (field, numerator, denominator) = match (filter.percent, filter.fraction) {
        (Some(_), Some(_)) => {
            check.refuse(code::CONFLICT, &format!("{at}.fraction"), "either percent or fraction is allowed, not both");
            ("percent", 0, 1)
        }
        (Some(percent), None) => ("percent", percent, 100),
        (None, Some(fraction)) => {
            if fraction.numerator.is_none() {
                check.refuse(code::REQUIRED, &format!("{at}.fraction.numerator"), "is required: 0 or more");
            }
            ("fraction", fraction.numerator.unwrap_or(0), fraction.denominator.unwrap_or(100))
        }
        (None, None) => ("fraction", 1, 1),
    };
    let max = i64::from(i32::MAX);
    if !(1..=max).contains(&denominator) || !(0..=denominator).contains(&numerator) {
        let message = match field {
            "percent" => format!("{numerator} is not allowed: must be 0 to 100"),
            _ => format!(
                "{numerator}/{denominator} is not allowed: must be between 0 and 1, with a denominator of 1 to {max}"
            ),
        };
        check.refuse(code::VALUE, &format!("{at}.{field}"), message);
    }
    let number = |number: i64| u32::try_from(number).unwrap_or(1);
    intent::Filter::Mirror { index, backend, denominator: number(denominator), numerator: number(numerator) }
}
