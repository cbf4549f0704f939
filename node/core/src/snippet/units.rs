//! Times and sizes as nginx writes them.

use std::time::Duration;

/// Parses a time such as `90`, `500ms` or `1h 30m`. A number without a unit is seconds.
pub fn duration(text: &str) -> Option<Duration> {
    const DAY: u64 = 86_400_000;
    const UNITS: [(&str, u64); 8] = [
        ("ms", 1),
        ("s", 1_000),
        ("m", 60_000),
        ("h", 3_600_000),
        ("d", DAY),
        ("w", 7 * DAY),
        ("M", 30 * DAY),
        ("y", 365 * DAY),
    ];
    let (mut rest, mut sum) = (text.trim(), 0_u64);
    loop {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let with_unit = UNITS.iter().find_map(|(name, unit)| Some((after.strip_prefix(name)?, *unit)));
        let (after, unit) = with_unit.or(after.is_empty().then_some(("", 1_000)))?;
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(unit)?)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(Duration::from_millis(sum));
        }
    }
}

/// Parses the size of one buffer, such as `8k`, or a number of buffers and their size. Returns the bytes in all.
pub fn buffers(args: &[&str]) -> Option<usize> {
    match args {
        [size] => bytes(size),
        [count, size] => bytes(size)?.checked_mul(count.parse().ok()?),
        _ => None,
    }
}

fn bytes(size: &str) -> Option<usize> {
    let size = size.to_ascii_lowercase();
    let units = [("k", 1 << 10), ("m", 1 << 20), ("", 1)];
    let (number, unit) = units.into_iter().find_map(|(suffix, unit)| Some((size.strip_suffix(suffix)?, unit)))?;
    number.parse::<usize>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_the_sum_of_its_parts() {
        for (text, milliseconds) in [("90", 90_000), ("5ms", 5), ("1h 30m", 5_400_000), ("1m1s1ms", 61_001)] {
            assert_eq!(duration(text), Some(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "h", "1x", "-1s", "1 2", "1hh", "99999999999999y"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }
}
