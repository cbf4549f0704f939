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
}


class ApiCheck(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.root / "src/bin").mkdir(parents=True)
        (self.root / "src/bin/program.rs").write_text("fn main() {}")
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

    def test_an_item_that_cannot_be_described_is_an_error(self):
        result = self.run_on("pub union U { pub a: u8 }", "--record", "1.0.0")
        self.assertEqual((result.returncode, result.stderr), (1, "error: cannot describe the union in sample::U\n"))


if __name__ == "__main__":
    unittest.main()
