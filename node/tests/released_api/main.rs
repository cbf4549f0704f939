//! Names every public Rust path of commit 478815a, the first release, so that removing one fails the build.
//!
//! There is nothing to run: the check is that this compiles. Never edit the lists to make it compile. Give a renamed or
//! moved item an alias in its crate's `compat` module instead.

#![allow(dead_code, deprecated, elided_lifetimes_in_paths, unused_imports, reason = "the items are named, not used")]
#![allow(clippy::let_underscore_future, clippy::let_unit_value, reason = "nothing is run")]

/// Names items of a module, or variants of an enum.
macro_rules! paths {
    ($($parent:ident)::+: $($name:ident)+) => {{
        use $($parent)::+ as parent;
        $({ use parent::$name; })+
    }};
}

/// Names fields of a struct.
macro_rules! fields {
    ($owner:ty: $($name:tt)+) => {
        let _ = |value: $owner| { $(let _ = &value.$name;)+ };
    };
}

/// Names fields of a variant.
macro_rules! variant_fields {
    ($($owner:ident)::+$(<$lifetime:lifetime>)?, $variant:ident: $($name:ident)+) => {
        let _ = |value| matches!(value, $($owner)::+::$variant { $($name: _,)+ .. });
    };
}

/// Names methods and associated constants of a type.
macro_rules! methods {
    ($owner:ty: $($name:ident)+) => {
        $(let _ = <$owner>::$name;)+
    };
}

/// Names methods of a trait.
macro_rules! trait_methods {
    ($owner:path: $($name:ident)+) => {{
        fn name<T: $owner>() {
            $(let _ = <T as $owner>::$name;)+
        }
    }};
}

mod api;
mod bench;
mod core;
mod node;
mod proto;
mod wire;

/// An argument for a generic method, which can be named only by calling it.
fn any<T>() -> T {
    unreachable!("never called")
}
