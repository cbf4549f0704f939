//! Checks the mesh's outside issuer by its condition, which exists even if no peer could start without the issuer.

use super::cluster::{self, Cluster};
use super::report::{self, Check, Status};

const CONDITION: &str = "IssuerReady";

pub(super) async fn check(cluster: &Cluster) -> Check {
    let check = Check::new(report::ISSUER);
    let services = match cluster.get("services", &["--field-selector=metadata.name=meshgate-reconciler"]).await {
        Ok(services) => services,
        Err(error) => return check.unreadable(error),
    };
    let Some(service) = services.iter().find(|service| cluster::condition(service, CONDITION).is_some()) else {
        return check.passes("the mesh reports no outside issuer");
    };
    let problem = (!cluster::is_true(service, CONDITION)).then(|| cluster::explanation(service, CONDITION));
    check.passes("the Secret of the mesh's issuer is valid").problem(
        Status::Failed,
        "the Secret of the mesh's issuer is rejected",
        Vec::from_iter(problem),
        "Put a valid CA in the Secret. Until then the previous CA stays in use, and a new mesh does not start.",
    )
}
