//! The global flags, which every subcommand accepts.

use std::time::Duration;

use clap::{Args, ValueEnum};

/// Flags that every subcommand accepts.
#[derive(Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Admin address of a peer, as host:port or unix:PATH; several are tried in turn until one responds
    #[arg(long = "server", value_name = "ADDR", env = "MESHCTL_SERVER", value_delimiter = ',', global = true)]
    pub servers: Vec<String>,
    /// Kubeconfig context to use for kubectl
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "servers")]
    pub context: Option<String>,
    /// Kubeconfig file to use for kubectl
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "servers")]
    pub kubeconfig: Option<String>,
    /// Namespace that meshgate runs in
    #[arg(long, value_name = "NAMESPACE", default_value = "meshgate-system", global = true)]
    pub system_namespace: String,
    /// Timeout for connecting to a peer [default: 3s]; for `wait`, the total time to wait [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, global = true)]
    pub timeout: Option<Duration>,
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, default_value_t = Format::Table, global = true)]
    pub format: Format,
    /// Do not print table headers
    #[arg(long, global = true)]
    pub no_headers: bool,
    /// When to use colors
    #[arg(long, value_enum, default_value_t = Color::Auto, global = true)]
    pub color: Color,
}

/// Output formats, as in kubectl.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned columns
    Table,
    /// Aligned columns, with additional detail
    Wide,
    /// One JSON document, or one a line from `tap` and `top`; fields are added, never renamed or removed
    Json,
    /// The same document as YAML
    Yaml,
    /// Object names only, as kind/namespace/name, one per line
    Name,
    /// A report to share; only for `migrate`
    Markdown,
}

/// When to use colors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// Parses durations such as `30s`, `1m30s` and `500ms`. A plain number is seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    if let Ok(seconds) = text.parse::<u32>() {
        return Ok(Duration::from_secs(seconds.into()));
    }
    let help = || format!("`{text}` is not a duration; try 30s, 500ms or 1m30s");
    let duration: jiff::SignedDuration = text.parse().map_err(|_| help())?;
    Duration::try_from(duration).map_err(|_| help())
}

/// Parses a duration of 1 to `max` whole seconds.
pub fn parse_seconds(text: &str, max: u32) -> Result<u32, String> {
    let duration = parse_duration(text)?;
    match u32::try_from(duration.as_secs()) {
        Ok(seconds) if (1..=max).contains(&seconds) && duration.subsec_nanos() == 0 => Ok(seconds),
        _ => Err(format!("use whole seconds from 1s to {max}s")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_need_no_unit() {
        assert_eq!(["5", "5s", "1m"].map(|text| parse_seconds(text, 60)), [Ok(5), Ok(5), Ok(60)]);
        for wrong in ["0", "61", "1500ms", "-1"] {
            assert!(parse_seconds(wrong, 60).is_err(), "{wrong}");
        }
    }

    #[test]
    fn durations() {
        assert_eq!(parse_duration("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert!(parse_duration("-1s").is_err());
        assert!(parse_duration("soon").is_err());
    }
}
