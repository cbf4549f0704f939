//! Prints the report of `migrate` as text, Markdown or a document.

use std::fmt::Write as _;

use super::arguments::ANNOTATIONS_PREFIX;
use crate::failure::Failure;
use crate::flags::Format;
use crate::output::migrate::{ControllerReport, Counts, IngressReport, Migration, Severity, Step, Verdict};
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, clean, plain};
use crate::{human, kinds};

/// Prints the report in the format of `-o`. With `-o name`, that is the Ingresses that are not ready.
pub fn print(screen: &Screen, report: &Migration) -> Result<(), Failure> {
    match screen.format {
        Format::Json | Format::Yaml => screen.document(report),
        Format::Name => {
            let unready = report.ingresses.iter().filter(|ingress| ingress.verdict != Verdict::Ready);
            screen.names(unready.map(|ingress| kinds::reference("Ingress", &ingress.namespace, &ingress.name)))
        }
        Format::Markdown => screen.write(&markdown(report)),
        Format::Table | Format::Wide => table(screen, report),
    }
}

/// The counts as one line.
pub fn summary(report: &Migration) -> String {
    let Counts { ingresses, ready, differs, blocked, other } = report.summary;
    let plural = if ingresses == 1 { "" } else { "es" };
    let mut line =
        format!("{ingresses} Ingress{plural}: {ready} ready, {differs} with differences, {blocked} blocked.");
    if other > 0 {
        let _ = write!(line, " Left out: {other} of other classes.");
    }
    let count = |severity| general(report).filter(|step| step.severity == severity).count();
    let (errors, warnings) = (count(Severity::Error), count(Severity::Warning));
    if errors + warnings > 0 {
        let (errors, warnings) = (human::count(errors, "error"), human::count(warnings, "warning"));
        let _ = write!(line, " Other problems: {errors}, {warnings}.");
    }
    line
}

/// The errors and warnings that concern no single Ingress, one a line.
pub fn general_problems(report: &Migration) -> impl Iterator<Item = String> {
    let problems = general(report).filter(|step| step.severity != Severity::Note);
    problems.map(|step| clean(&format!("{} {}", severity(step).0, sentence(step))))
}

fn general(report: &Migration) -> impl Iterator<Item = &Step> {
    report.steps.iter().chain(report.controllers.iter().flat_map(|controller| &controller.steps))
}

fn title(controller: &ControllerReport) -> &str {
    controller.workload.as_deref().unwrap_or("Assumed controller")
}

fn facts(controller: &ControllerReport) -> String {
    let or_none = |name: &Option<String>| name.clone().unwrap_or_else(|| "none".to_owned());
    let classes = or_none(&(!controller.classes.is_empty()).then(|| controller.classes.join(", ")));
    let (map, service) = (or_none(&controller.config_map), or_none(&controller.service));
    format!("Classes: {classes}. ConfigMap: {map}. Service: {service}. New class: {}.", controller.new_class)
}

/// `MG0015 annotation server-snippet: is not supported (web.yaml:7)`
fn sentence(step: &Step) -> String {
    let annotation = format!("metadata.annotations[\"{ANNOTATIONS_PREFIX}/");
    let subject = step.subject.as_ref().map(|subject| {
        match subject.strip_prefix(&annotation).and_then(|rest| rest.strip_suffix("\"]")) {
            Some(name) => format!("annotation {name}:"),
            None => format!("{subject}:"),
        }
    });
    let origin = step.origin.as_ref().map(|origin| format!("({origin})"));
    let [subject, message] = [subject.as_ref(), Some(&step.message)].map(|text| text.map(|text| kinds::respell(text)));
    Vec::from_iter([step.code.clone(), subject, message, origin].into_iter().flatten()).join(" ")
}

fn severity(step: &Step) -> (&'static str, Tint) {
    match step.severity {
        Severity::Error => ("Error", Tint::Bad),
        Severity::Warning => ("Warning", Tint::Warn),
        Severity::Note => ("Note", Tint::Plain),
    }
}

fn verdict(ingress: &IngressReport) -> (&'static str, Tint) {
    match ingress.verdict {
        Verdict::Blocked => ("blocked", Tint::Bad),
        Verdict::Differs => ("differs", Tint::Warn),
        Verdict::Ready => ("ready", Tint::Good),
    }
}

/// The rows of an Ingress: one for each step, and at least one.
fn rows(ingress: &IngressReport) -> Vec<String> {
    match ingress.steps.is_empty() {
        true => vec![String::new()],
        false => ingress.steps.iter().map(|step| format!("{} {}", severity(step).0, sentence(step))).collect(),
    }
}

fn table(screen: &Screen, report: &Migration) -> Result<(), Failure> {
    let line = |step: &Step| {
        let (word, tint) = severity(step);
        vec![plain(" "), Cell::new(word, tint), plain(sentence(step))]
    };
    let mut lines = vec![vec![plain(summary(report))]];
    lines.extend(report.steps.iter().map(line));
    for controller in &report.controllers {
        lines.extend([Vec::new(), vec![plain(title(controller))], vec![plain(" "), plain(facts(controller))]]);
        lines.extend(controller.steps.iter().map(line));
    }
    lines.push(Vec::new());
    screen.lines(&lines)?;
    let mut table = Table::new(&["INGRESS", "VERDICT", "TO DO"]);
    for ingress in &report.ingresses {
        let (word, tint) = verdict(ingress);
        for row in rows(ingress) {
            table.push(vec![
                plain(kinds::reference("Ingress", &ingress.namespace, &ingress.name)),
                Cell::new(word, tint),
                plain(row),
            ]);
        }
    }
    screen.table(&table)
}

fn markdown(report: &Migration) -> String {
    let list = |steps: &[Step]| {
        let items = steps.iter().map(|step| format!("- **{}** {}\n", severity(step).0, escape(&sentence(step))));
        String::from_iter(items) + if steps.is_empty() { "" } else { "\n" }
    };
    let mut out = format!("# Migration from ingress-nginx\n\n{}\n\n{}", summary(report), list(&report.steps));
    for controller in &report.controllers {
        let (title, facts) = (escape(title(controller)), escape(&facts(controller)));
        let _ = write!(out, "## {title}\n\n{facts}\n\n{}", list(&controller.steps));
    }
    out.push_str("## Ingresses\n\n| Namespace | Ingress | Verdict | To do |\n|---|---|---|---|\n");
    for ingress in &report.ingresses {
        let steps = Vec::from_iter(rows(ingress).iter().map(|row| escape(row))).join("<br>");
        let (namespace, name) = (escape(&ingress.namespace), escape(&ingress.name));
        let _ = writeln!(out, "| {namespace} | {name} | {} | {steps} |", verdict(ingress).0);
    }
    out
}

/// Escapes text so that it becomes no markup, link, HTML or further table cell.
fn escape(text: &str) -> String {
    let mut out = String::new();
    for c in clean(text).chars() {
        out.extend("\\`*_[]<>|&~$#@".contains(c).then_some('\\'));
        out.push(c);
    }
    out.replace("://", "\\://").replace("www.", "www\\.")
}
