"""Runs `.ci/api` on two versions of a small library that has one module for each kind of change."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

API = Path(__file__).resolve().parents[1] / "api"
HOLDS_RC = "let rc = std::rc::Rc::new(0); async {}.await; drop(rc);"

# `[[old|new]]` marks what differs between the versions.
REJECTED = {
    "removed_function": "[[pub|]] fn f() {}",
    "removed_method": "pub struct S; impl S { [[pub|pub(crate)]] fn f() {} }",
    "removed_hidden_alias": "pub struct S; mod m { [[pub use super::S as Old;|]] } #[doc(hidden)] pub use m::*;",
    "redirected_alias": "pub struct A; pub struct B; pub use [[A|B]] as Old;",
    "added_field": "pub struct S { pub a: u8, [[|pub b: u8]] }",
    "added_private_field": "pub struct S(pub u8, [[|u8]]);",
    "added_hidden_variant": "pub enum E { A, [[|#[doc(hidden)] B]] }",
    "added_variant_field": "#[non_exhaustive] pub enum E { A { a: u8, [[|b: u8]] } }",
    "reordered_discriminants": "pub enum E { [[A, B|B, A]] }",
    "closed_struct": "[[|#[non_exhaustive] ]] pub struct S { pub a: u8 }",
    "closed_enum": "[[|#[non_exhaustive] ]] pub enum E { A(u8) }",
    "field_type": "pub struct S { pub a: Vec<[[u8|u16]]>, b: u8 }",
    "parameter_type": "pub fn f(_: [[u8|u16]]) {}",
    "result_type": "type R = [[u8|u16]]; pub fn f() -> R { 0 }",
    "constant_type": "pub const C: [[u8|u16]] = 0;",
    "receiver": "pub struct S; impl S { pub fn f(&[[|mut]] self) {} }",
    "added_bound": "pub fn f<T: [[|Clone]]>(_: T) {}",
    "added_impl_bound": "pub struct S<T>(T); impl<T: [[|Clone]]> S<T> { pub fn f() {} }",
    "lost_const": "pub [[const|]] fn f() {}",
    "lost_derive": "#[derive(Clone, [[Copy|]])] pub struct S;",
    "lost_conversion": "pub struct S; [[impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }|]]",
    "lost_sync": "pub struct S([[u8|std::cell::Cell<u8>]]);",
    "lost_send_future": "pub async fn f() { [[|" + HOLDS_RC + "]] }",
    "lost_send_generic_future": "pub async fn f<T: Clone>(_: T, _: impl Fn()) { [[|" + HOLDS_RC + "]] }",
    "associated_type": "pub trait T { type A; } impl T for u8 { type A = [[u8|u16]]; }",
    "required_method": "pub trait T { [[|fn f(&self);]] }",
    "added_supertrait": "pub trait T: [[|Send]] {}",
    "lost_dyn": "pub trait T { [[|fn f<A>(&self) {}]] }",
    "unnameable": "mod m { pub struct unnameable(pub [[u8|u16]]); } pub fn f(_: m::unnameable) {}",
    "new_open_struct": "[[|pub struct S { pub a: u8 }]]",
    "new_open_enum": "[[|pub enum E { A }]]",
}
ACCEPTED = {
    "moved": "mod [[a|b]] { pub struct S; } pub use [[a|b]]::S; pub fn f(_: S) {}",
    "renamed": "pub struct [[Old|New]]; [[|#[doc(hidden)] pub use New as Old;]] pub fn f(_: [[Old|New]]) {}",
    "merged": "pub type A = u8; [[pub type B = u8;|pub use A as B;]]",
    "respelled": "pub struct S; pub type A<T> = Vec<T>; impl S { pub fn f([[a: Vec<S>|mut b: A<Self>]]) {} }",
    "moved_bound": "pub fn f<T[[: Clone|]]>(_: T) [[|where T: Clone]] {}",
    "grown_struct": "pub struct S { a: u8, [[|pub b: u8]] } [[|impl S { pub fn f() {} }]]",
    "grown_enum": "#[non_exhaustive] pub enum E { A, [[|B(u8)]] }",
    "provided_method": "pub trait T { [[|fn f(&self) {}]] }",
    "private_conversion": "pub struct S; [[struct P; impl From<P> for S { fn from(_: P) -> S { S } }|]]",
    "never_send": "pub async fn f() { " + HOLDS_RC + " }",
    "new_closed_types": "[[|pub struct S(u8); #[non_exhaustive] pub enum E { A }]]",
    "second_path": "pub mod z { pub struct Leaf(pub u8); } [[|pub use z::Leaf;]] pub fn f(_: z::Leaf) {}",
    "facade": """
        pub struct Table(u8);
        [[pub mod old|mod compat]] {
            pub enum Root { A } pub fn read(_: Root, _: (u8, u8)) {} impl super::Table { pub async fn put(&self, _: Root) {} }
        }
        [[|pub mod old { #[doc(hidden)] pub use super::compat::{Root, read}; }]]
        [[|pub mod new { #[non_exhaustive] pub enum Root { A, B } }]]
    """,
}
# Uses the new items above, so that none is rejected as unneeded.
PROGRAM = """
use sample::{facade::new::Root, new_closed_types::{E, S}, new_open_enum::E as _, new_open_struct::S as _};
fn main() { sample::grown_struct::S::f() }
"""

RELEASED = "#[non_exhaustive] pub struct Old { FIELD } impl Old { pub fn released(_: bool, _: bool) {} }"
ADDED = """
pub struct InOldField(u8);
pub fn called(_: &Settings, _: impl Bound, _: bool) -> Alias { todo!() }
#[non_exhaustive] pub struct Settings { pub a: InField, b: InPrivateField }
#[non_exhaustive] pub enum InField { A(InVariant) }
pub struct InVariant(u8);
pub struct InPrivateField(u8);
pub trait Bound { fn required(&self, _: InTrait); }
pub struct InTrait(u8);
pub type Alias = Vec<InAlias>;
pub struct InAlias(u8);
impl Iterator for InAlias { type Item = Associated; fn next(&mut self) -> Option<Associated> { None } }
pub struct Associated(u8);
impl Old {
    pub fn five(&self, _: u8, _: u8, _: u8, _: u8, _: u8) -> InMethod { todo!() }
    pub fn uncalled(_: InUncalled) { only_own_crate() }
    pub const UNREAD: u8 = 0;
}
pub struct InMethod(u8);
pub struct InUncalled(u8);
pub mod unvisited { pub fn called() {} }
pub fn only_own_crate() {}
pub fn only_text() {}
pub fn only_tests() {}
pub fn six(_: u8, _: u8, _: u8, _: u8, _: u8, _: u8) {}
pub fn pair(_: Option<&(u8, u8)>) {}
pub fn switches(_: bool, _: Option<bool>) {}
"""
USER = """
#[cfg(test)]
mod tests { fn a() { '}'; } use sample::only_tests; }
use sample::{called, pair, six, switches}; // only_text
fn call(old: sample::Old) { old.five(1, 2, 3, 4, 5); "only_text"; }
"""


class ApiCheck(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.root / "src/bin").mkdir(parents=True)
        (self.root / "src/bin/program.rs").write_text(PROGRAM)
        (self.root / "Cargo.toml").write_text('[package]\nname = "sample"\nedition = "2024"\n[workspace]\n')

    def run_on(self, source, *arguments):
        (self.root / "src/lib.rs").write_text("#![allow(warnings)]\n" + source)
        command = [API, "--workspace", self.root, "--records", self.root, *arguments]
        environment = os.environ | {"CARGO_TARGET_DIR": str(self.root / "target")}
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300)

    def test_only_incompatible_changes_fail(self):
        both = "\n".join(f"pub mod {name} {{ {code} }}" for name, code in (REJECTED | ACCEPTED).items())
        old, new = (re.sub(r"\[\[(.*?)\|(.*?)\]\]", side, both) for side in (r"\1", r"\2"))
        for arguments in (["--record", "1.0.0"], []):
            result = self.run_on(old, *arguments)
            self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        result = self.run_on(new)
        self.assertEqual(set(re.findall(r"FAIL since 1.0.0: \w+::(\w+)", result.stdout)), set(REJECTED), result.stderr)
        self.assertEqual(result.returncode, 1)

    def test_a_new_item_must_be_needed_and_take_its_settings_as_a_struct(self):
        self.run_on(RELEASED.replace("FIELD", ""), "--record", "1.0.0")
        (self.root / "src/bin/program.rs").write_text("mod user; fn main() {}")
        (self.root / "src/bin/user").mkdir()
        (self.root / "src/bin/user/mod.rs").write_text(USER)
        result = self.run_on(RELEASED.replace("FIELD", "pub a: InOldField") + ADDED)
        unneeded = "InPrivateField InUncalled Old::UNREAD Old::uncalled only_own_crate only_tests only_text unvisited::called"
        self.assertEqual(re.findall(r"sample::(\S+) is new, and no other", result.stdout), unneeded.split(), result.stderr)
        loose = {"pair": "a tuple", "six": "more than 5 parameters", "switches": "several booleans"}
        self.assertEqual(dict(re.findall(r"sample::(\S+) is new and takes (.*?):", result.stdout)), loose)
        self.assertEqual(result.returncode, 1)

    def test_a_type_that_a_partial_record_only_mentions_may_get_a_second_path(self):
        source = "pub mod z { pub struct Leaf; } pub fn f(_: z::Leaf) {}"
        self.run_on(source, "--record", "1.0.0")
        (self.root / "0.1.0.txt").write_text("sample::f\n  fn(sample::z::Leaf)\n")
        result = self.run_on(source + "pub use z::Leaf;")
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_an_item_that_cannot_be_described_is_an_error(self):
        result = self.run_on("pub union U { pub a: u8 }", "--record", "1.0.0")
        self.assertEqual((result.returncode, result.stderr), (1, "error: cannot describe the union in sample::U\n"))


if __name__ == "__main__":
    unittest.main()
