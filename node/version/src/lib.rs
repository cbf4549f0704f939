//! The version, commit and Cargo profile of a program.
//!
//! This crate changes with every commit, so only the crates of the two programs depend on it.

#![deny(unreachable_pub)]

use std::fmt;
use std::sync::LazyLock;

/// The profiles in Cargo.toml that trade run-time speed for build time.
const UNOPTIMIZED_PROFILES: [&str; 2] = ["dev", "quick"];

/// The start of this program's commit hash, or `unknown`.
pub const COMMIT: &str = env!("BUILD_COMMIT");

/// This program's Cargo profile.
pub const PROFILE: &str = env!("BUILD_PROFILE");

/// This program's build as a semantic version with build metadata, such as `0.3.0+1a2b3c4d.release`. Gossip and the
/// admin API carry this form.
pub const FULL_VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), "+", env!("BUILD_COMMIT"), ".", env!("BUILD_PROFILE"));

/// How to replace a program that is not optimized.
pub const OPTIMIZE_ADVICE: &str = "For production and for measurements, build it with `cargo build --release`, \
                                   `cargo install` or the Dockerfile.";

/// Identifies a build. Versions before 0.3.0 report neither a commit nor a profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Build<'a> {
    /// The version, such as `0.3.0`.
    pub version: &'a str,
    /// The start of the commit's hash, or `unknown` if the source was not a Git checkout.
    pub commit: Option<&'a str>,
    /// The Cargo profile.
    pub profile: Option<&'a str>,
}

impl<'a> Build<'a> {
    /// The build of this program.
    pub fn current() -> Self {
        Self::parse(FULL_VERSION)
    }

    /// Reads the [`FULL_VERSION`] of another program.
    pub fn parse(full_version: &'a str) -> Self {
        let Some((version, metadata)) = full_version.split_once('+') else {
            return Self { version: full_version, commit: None, profile: None };
        };
        let mut parts = metadata.split('.');
        Self { version, commit: parts.next(), profile: parts.next() }
    }

    /// Whether it is known to be too slow for production.
    pub fn is_unoptimized(&self) -> bool {
        self.profile.is_some_and(|profile| UNOPTIMIZED_PROFILES.contains(&profile))
    }
}

impl fmt::Display for Build<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.version)?;
        let Some((commit, profile)) = self.commit.zip(self.profile) else { return Ok(()) };
        let warning = if self.is_unoptimized() { ", not optimized" } else { "" };
        write!(f, " (commit {commit}, profile {profile}{warning})")
    }
}

/// What `--version` prints after the program's name.
pub fn description() -> &'static str {
    static DESCRIPTION: LazyLock<String> = LazyLock::new(|| Build::current().to_string());
    &DESCRIPTION
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_is_described_by_what_it_reports() {
        for (full_version, expected) in [
            ("0.1.0", "0.1.0"),
            ("0.3.0+1a2b3c4d.release", "0.3.0 (commit 1a2b3c4d, profile release)"),
            ("0.3.0+unknown.quick", "0.3.0 (commit unknown, profile quick, not optimized)"),
            ("0.4.0-rc.1+1a2b3c4d.dist.later", "0.4.0-rc.1 (commit 1a2b3c4d, profile dist)"),
        ] {
            assert_eq!(Build::parse(full_version).to_string(), expected);
        }
    }
}
