//! Finds the name that a misspelt one stands for.

/// The most similar of `known`, if one is close. An abbreviation or a longer form counts, as `host` for `hostnames`.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = plain(name);
    let distance = |candidate: &str| {
        let candidate = plain(candidate);
        let (short, long) = if name.len() < candidate.len() { (&name, &candidate) } else { (&candidate, &name) };
        let extends = short.len() >= 4 && short != "name" && long.starts_with(short.as_str());
        typos(&name, &candidate).or(extends.then_some(long.len() - short.len()))
    };
    known.into_iter().filter_map(|candidate| Some((distance(candidate)?, candidate))).min().map(|(_, it)| it)
}

/// Whether two names are equal apart from case, punctuation and a few typos.
pub(super) fn is_close(name: &str, known: &str) -> bool {
    typos(&plain(name), &plain(known)).is_some()
}

fn typos(name: &str, known: &str) -> Option<usize> {
    let allowed = (known.len() / 4).clamp(1, 3);
    let comparable = name.len().abs_diff(known.len()) <= allowed;
    comparable.then(|| strsim::osa_distance(name, known)).filter(|distance| *distance <= allowed)
}

fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
