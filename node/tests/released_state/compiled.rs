//! Reproduces what 0.3.0 compiled from the manifests in `testdata/v3/compiled`. See `testdata/v3/README.md`.

mod mode;
mod output;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use self::mode::{Input, Mode};
use self::output::{Entries, Output, decode_line};
use crate::testdata;

const STEP: &str = "# step: ";

/// A line for each entry that is new, changed or gone.
fn changes(before: &Entries, after: &Entries) -> Vec<String> {
    let gone = before.keys().filter(|name| !after.contains_key(*name)).map(|name| format!("{name} is gone"));
    let changed = after.iter().filter(|(name, value)| before.get(*name) != Some(value));
    changed.map(|(name, value)| format!("{name} = {value}")).chain(gone).collect()
}

/// The lines of each step. The first step is the base, on which each other step is applied and then undone.
fn compile_steps(mode: Mode, steps: &[&str]) -> Vec<Vec<String>> {
    let mut output = Output::new(mode.compiler());
    let base = mode.read(steps[0]);
    let mut before = output.apply(&base);
    let mut lines = vec![[base.describe(), changes(&Entries::new(), &before)].concat()];
    for step in &steps[1..] {
        let input = mode.read(step);
        let applied = changes(&before, &output.apply(&input));
        let undone = output.apply(&Input::undo(&input, &base));
        let remains = changes(&before, &undone).iter().map(|line| format!("undone: {line}")).collect();
        lines.push([input.describe(), applied, remains].concat());
        before = undone;
    }
    lines
}

/// The text of a case's `.txt` file. Each line starts with the letters of the modes that give it.
fn compile_case(manifests: &str) -> String {
    let (titles, steps): (Vec<_>, Vec<_>) =
        manifests.split(STEP).skip(1).map(|it| it.split_once('\n').unwrap()).unzip();
    let results = Mode::ALL.map(|mode| (mode, compile_steps(mode, &steps)));
    let mut text = String::new();
    for (index, title) in titles.iter().enumerate() {
        let mut letters = BTreeMap::<&str, String>::new();
        for (mode, lines) in &results {
            lines[index].iter().for_each(|line| letters.entry(line).or_default().push(mode.letter()));
        }
        writeln!(text, "{STEP}{title}").unwrap();
        for (line, letters) in letters {
            writeln!(text, "{letters:3} {}", line.trim_end().replace('\n', "\\n")).unwrap();
        }
    }
    text
}

/// The lines of `text` that `other` lacks, with resources decoded.
fn only_in(text: &str, other: &str) -> String {
    let other = BTreeSet::from_iter(other.lines());
    let lines = text.lines().filter(|line| !other.contains(line)).take(10);
    lines.map(|line| decode_line(line).unwrap_or_else(|| line.to_owned())).collect::<Vec<_>>().join("\n")
}

fn assert_reproduced(case: &str) {
    let input = testdata("v3/compiled").join(format!("{case}.yaml"));
    let current = compile_case(&fs::read_to_string(&input).unwrap());
    let saved = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{case}.txt"));
    fs::write(&saved, &current).unwrap();
    let record = input.with_extension("txt");
    let released = fs::read_to_string(&record).unwrap();
    assert_eq!(released.matches(STEP).count(), current.matches(STEP).count(), "the number of steps");
    for (released, current) in released.split(STEP).zip(current.split(STEP)) {
        assert!(
            released == current,
            "the step {:?} differs\n\nonly in 0.3.0:\n{}\n\nonly now:\n{}\n\nall differences: diff {} {}",
            released.lines().next().unwrap_or_default(),
            only_in(released, current),
            only_in(current, released),
            record.display(),
            saved.display(),
        );
    }
}

#[test]
fn the_examples_and_guides_compile_as_released() {
    assert_reproduced("guides");
}

#[test]
fn faulty_manifests_compile_as_released() {
    assert_reproduced("findings");
}

#[test]
fn route_policies_compile_as_released() {
    assert_reproduced("route-policies");
}

#[test]
fn parameters_authorization_services_and_pods_compile_as_released() {
    assert_reproduced("fields");
}

#[test]
fn the_sources_of_the_state_folders_compile_as_released() {
    assert_reproduced("state-sources");
}
