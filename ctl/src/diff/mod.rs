//! `meshctl diff`: compares two configurations by what happens to requests.
//!
//! Each side lists the matches that it serves ([`offers`]). From both lists come the hosts to visit ([`sites`]) and the
//! requests for each ([`probes`]). Each side says what happens to a request ([`outcome`]), and [`changes`] collects the
//! differences. Other subcommands use [`compare`] and [`print()`].

mod access_log;
mod authorization;
mod changes;
mod clients;
mod cluster_policies;
mod config;
mod containment;
mod declared;
mod denials;
mod egress_policies;
mod enrollment;
mod gateway_policies;
mod live;
mod nodes;
mod offers;
mod other_settings;
mod outcome;
mod print;
mod probes;
mod requests;
mod restrictions;
mod settings;
mod sites;
mod spelling;
mod stand_ins;
mod text;
mod traced;

use std::path::{Path, PathBuf};

use meshgate_core::object::Object;
use serde_json::Value;

use self::access_log::AccessLog;
use self::config::{Config, Input};
pub use self::offers::one_label_below;
pub use self::outcome::{CLIENT_ONLY, INGRESS_HEADERS, REMOVED};
pub use self::print::print;
pub use self::restrictions::auth_headers;
use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::output::diff::{Diff, UncoveredKind};
use crate::screen::Screen;

/// Flags of `meshctl diff`.
#[derive(clap::Args)]
pub struct Args {
    /// The first configuration: a file, a folder, - for standard input, `live` for the mesh, or `live:ADDR` for a peer
    before: PathBuf,
    /// The second configuration, in the same forms
    after: PathBuf,
    /// Manifests that both sides have, such as classes, Services and Secrets; may be repeated
    #[arg(short = 'f', long = "file", value_name = "PATH")]
    file: Vec<PathBuf>,
    /// Treat the Ingresses of this class in the files as if meshgate served it
    #[arg(long, value_name = "CLASS")]
    ingress_class: Option<String>,
    /// Also compare the requests in this access log of meshgate, which may be gzipped, or - for standard input; may be repeated
    #[arg(long, value_name = "PATH")]
    access_log: Vec<PathBuf>,
    /// Exit with 1 also if something could not be covered
    #[arg(long)]
    strict: bool,
}

/// Compares two lists of manifests. Each must be complete, with its classes and Gateways. Services and Secrets that
/// neither list has are assumed to exist, and compared by name. Both sides also have the objects in `shared`.
pub fn compare(before: &[Value], after: &[Value], shared: &[&Object]) -> Diff {
    let [before, after] = Config::pair([before, after].map(|side| Input::of_manifests(side, shared)));
    requests::compare(&before, &after, &AccessLog::default())
}

/// Prints the differences. The exit code is 1 if there are any, if an input could not be read completely, or
/// if there was nothing to compare.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("diff")?;
    let paths = [&args.before, &args.after].into_iter().chain(&args.access_log).chain(&args.file).chain(&args.file);
    if paths.filter(|path| *path == Path::new("-")).count() > 1 {
        return Err(Failure::Usage("standard input can be only one of the sides, or the access log".to_owned()));
    }
    let log = AccessLog::read(&args.access_log)?;
    let read = |path: &PathBuf| Input::read(path, &args.file, args.ingress_class.as_deref());
    let [before, after] = match [&args.before, &args.after].map(|side| live::peer(mesh, side)) {
        [None, None] => Config::pair([read(&args.before)?, read(&args.after)?]),
        [Some(peer), None] => Config::with_peer(live::resources(&peer?).await?, read(&args.after)?),
        [None, Some(peer)] => {
            let files = read(&args.before)?;
            let [live, files] = Config::with_peer(live::resources(&peer?).await?, files);
            [files, live]
        }
        [Some(before), Some(after)] => {
            [Config::of_peer(live::resources(&before?).await?), Config::of_peer(live::resources(&after?).await?)]
        }
    };
    let diff = requests::compare(&before, &after, &log);
    print(screen, &diff)?;
    let is_incomplete = |kind| args.strict || matches!(kind, UncoveredKind::Unread | UncoveredKind::Empty);
    Ok(Outcome::finding_if(!diff.changes.is_empty() || diff.uncovered.iter().any(|it| is_incomplete(it.kind))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::diff::ChangeKind;

    fn ingress(host: &str, annotations: Value) -> Vec<Value> {
        let version = "networking.k8s.io/v1";
        let backend = json!({"service": {"name": "cart", "port": {"number": 8080}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        vec![
            json!({
                "apiVersion": version, "kind": "IngressClass", "metadata": {"name": "edge"},
                "spec": {"controller": "meshgate.dev/ingress-controller"},
            }),
            json!({
                "apiVersion": version, "kind": "Ingress", "metadata": {"name": "cart", "annotations": annotations},
                "spec": {"ingressClassName": "edge", "rules": [{"host": host, "http": {"paths": paths}}]},
            }),
        ]
    }

    #[test]
    fn a_change_between_manifests_has_its_host() {
        let open = ingress("shop.example", json!({}));
        let closed =
            ingress("shop.example", json!({"nginx.ingress.kubernetes.io/allowlist-source-range": "10.0.0.0/8"}));
        assert_eq!(compare(&closed, &closed, &[]).changes, []);
        let diff = compare(&closed, &open, &[]);
        let found = Vec::from_iter(diff.changes.iter().map(|change| (change.kind, change.host.as_str())));
        assert_eq!(found, [(ChangeKind::LostRestriction, "shop.example")]);
    }
}
