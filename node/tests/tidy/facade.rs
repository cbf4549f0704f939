//! Only `compat` may name the released types of objects and resources, and the programs may not call their facade.

use std::collections::BTreeSet;
use std::path::Path;

use super::{everything, imports, sources};

/// The paths, without the crate, at which core's `compat` exports its own types and functions: `intent::Object`.
fn released_roots() -> BTreeSet<String> {
    let all = sources(&["node/core/src"]);
    let compat = all.iter().find(|source| source.shown.ends_with("/compat.rs")).expect("core has a compat module");
    let mut roots = BTreeSet::new();
    for block in compat.code().split("\npub(crate) mod ").skip(1) {
        let module = block.split([' ', ';']).next().expect("a module has a name");
        let exported = imports::paths(block).into_iter().filter(|(path, _)| path.starts_with("super::"));
        roots.extend(exported.filter_map(|(_, name)| Some(format!("{module}::{}", name?))));
    }
    roots
}

/// The released roots and the conversions that `code` names.
fn named(code: &str, roots: &BTreeSet<String>) -> Vec<String> {
    let is_released = |path: &String| {
        let names = Vec::from_iter(path.split("::"));
        let is_glob = matches!(names[..], [.., "intent" | "snapshot" | "compile" | "table", "*"]);
        let is_root = names.windows(2).any(|pair| roots.contains(&pair.join("::")));
        !path.starts_with("meshgate_proto::") && (is_root || is_glob && !names.contains(&"compat"))
    };
    let paths = imports::paths(code).into_iter().map(|(path, _)| path).filter(is_released);
    paths
        .chain(
            ["to_current", "to_released", "from_current"]
                .into_iter()
                .filter(|name| code.contains(name))
                .map(str::to_owned),
        )
        .collect()
}

#[test]
fn only_compat_names_the_released_roots() {
    let roots = released_roots();
    let mut wrong = Vec::new();
    for source in everything() {
        // The examples are the input of wire's tests.
        if !source.is_test() && !source.is_compat() && !source.shown.starts_with("node/wire/src/examples") {
            wrong.extend(named(source.code(), &roots).iter().map(|name| format!("{}: {name}", source.shown)));
        }
    }
    assert!(wrong.is_empty(), "use the types of `object` and `resource` instead:\n{}", wrong.join("\n"));
}

#[test]
fn a_released_root_is_found_in_imports_inline_paths_and_globs() {
    let code = "use meshgate_core::snapshot::{Key, Resource as R};\nuse crate::intent::*;\nuse crate::object::Spec;\n\
                fn f() { intent::Spec::Namespace.to_current() }";
    let expected = ["meshgate_core::snapshot::Resource", "crate::intent::*", "intent::Spec::Namespace", "to_current"];
    assert_eq!(named(code, &released_roots()), expected);
}

#[test]
fn meshgate_never_calls_the_facade() {
    meshgate_testkit::facade::assert_not_linked(Path::new(env!("CARGO_BIN_EXE_meshgate")));
}
