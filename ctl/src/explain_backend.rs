//! `meshctl explain --backend`: lists every way to a Service, with the restrictions on each.

use meshgate_proto::admin::backends_client::BackendsClient;
use meshgate_proto::admin::{BackendPath, ExplainBackendRequest};
use meshgate_wire::admin_messages;

use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::manifests::Manifests;
use crate::screen::Screen;
use crate::table::{Cell, Table, Tint, plain};
use crate::{analyze, kinds};

/// The document of `-o json` and `-o yaml`.
#[derive(serde::Serialize)]
struct Paths {
    paths: Vec<BackendPath>,
}

/// Parses `KIND/NAMESPACE/NAME`, or `NAMESPACE/NAME` for a Service.
pub fn service(text: &str) -> Result<ExplainBackendRequest, String> {
    match text.split('/').collect::<Vec<_>>()[..] {
        [namespace, name] | ["service" | "svc", namespace, name] if !namespace.is_empty() && !name.is_empty() => {
            let mut request = ExplainBackendRequest::default();
            namespace.clone_into(&mut request.namespace);
            name.clone_into(&mut request.name);
            Ok(request)
        }
        [_, _, _] => {
            let kinds::Selector { kind, namespace, name, .. } = kinds::Selector::parse(text, &kinds::SERVICE_KINDS)?;
            service(&format!(
                "{}/{}",
                namespace.unwrap_or_default(),
                kinds::service_name(kind.unwrap_or_default(), &name)
            ))
        }
        _ => Err("expected NAMESPACE/NAME".to_owned()),
    }
}

/// Prints the ways. The exit code is 1 if a file could not be read, which may have had a restriction or a route.
pub async fn run(
    mesh: &Mesh,
    screen: &Screen,
    request: ExplainBackendRequest,
    manifests: Option<Manifests>,
) -> Result<Outcome, Failure> {
    let response = match &manifests {
        Some(manifests) => admin_messages::explain_backend(&manifests.table, &request),
        None => {
            let client = |channel| BackendsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
            mesh.call_channel(RESPONSE_TIMEOUT, async |channel| client(channel).explain_backend(request.clone()).await)
                .await?
        }
    };
    let service = kinds::reference("Service", &request.namespace, &request.name);
    if !response.found {
        return Err(Failure::Usage(format!("{service} does not exist, and no route names it")));
    }
    print(screen, &service, response.paths)?;
    if manifests.is_none() {
        analyze::LiveCaveats::fetch(mesh).await.print();
    }
    Ok(Outcome::finding_if(manifests.is_some_and(|manifests| !manifests.unread.is_empty())))
}

fn print(screen: &Screen, service: &str, paths: Vec<BackendPath>) -> Result<(), Failure> {
    match screen.format {
        Format::Json | Format::Yaml => screen.document(&Paths { paths }),
        Format::Name => {
            let routes = paths.iter().filter_map(|path| Some(kinds::respell(path.rule.split_once('#')?.0)));
            screen.names(routes.collect::<std::collections::BTreeSet<_>>())
        }
        _ if paths.is_empty() => {
            screen.lines(&[vec![plain(format!("No route leads to {service}, and it has no endpoints."))]])
        }
        Format::Table | Format::Wide | Format::Markdown => screen.table(&table(&paths)),
    }
}

/// One row for each restriction.
fn table(paths: &[BackendPath]) -> Table {
    let mut table = Table::new(&["ENTRANCE", "REQUEST", "RULE", "PORT", "RESTRICTION"]);
    for path in paths {
        let mut cells: Vec<Cell> = path.restrictions.iter().map(|text| plain(kinds::respell(text))).collect();
        if cells.is_empty() {
            cells.push(Cell::new("none", Tint::Warn));
        }
        for cell in cells {
            let entrance = plain(kinds::respell(&path.entrance));
            table.push(vec![
                entrance,
                plain(&path.request),
                plain(kinds::respell(&path.rule)),
                plain(path.port.to_string()),
                cell,
            ]);
        }
    }
    table
}
