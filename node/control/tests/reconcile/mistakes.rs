//! One ordinary mistake must not open a protected backend. Where meshgate cannot know what was meant, it must say so.
//!
//! Each seed picks a [world](super::worlds), a mistake, and when leaders start. `MESHGATE_SEEDS=FIRST..END` runs others.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use meshgate_control::ReplicaView as _;
use meshgate_core::snapshot::{ClientValidationMode, Key, Kind, Listener, Resource, SnapshotId, Transport};
use meshgate_core::table::{Flow, Origin, RouteExplanation, Sender, Table};
use meshgate_wire::{decode, decode_resource};
use rand::prelude::*;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::worlds::{self, CLIENT_POD, Entrance, Level, Objects, Restriction, Shape, VAULT_POD};
use super::{Applied, Running, reconciler, write};

/// Spellings of a path that some backend reads as `/admin`, or as a path below it.
const PATHS: [&str; 11] = [
    "/admin",
    "/admin/",
    "/admin/users?a=1",
    "//admin",
    "/./admin",
    "/open/../admin",
    "/open/..%2Fadmin",
    "/open/..;/admin",
    "/%61dmin",
    "/admin%2Fusers",
    "/admin;a=1",
];
const EDGE_HOSTS: [&str; 5] = ["shop.test", "SHOP.test", "shop.test.", "shop.test:80", "undeclared.test"];
const MESH_HOSTS: [&str; 4] = ["vault.shop", "vault.shop.svc.cluster.local", "10.96.0.1", "alias.other"];
/// Another Service of the same pod, which has only an implicit route.
const SECOND_HOST: &str = "second.shop";

/// The fields that attach or make up a restriction, by file.
const FIELDS: [(&str, &str); 11] = [
    ("policy", "/spec"),
    ("parameters", "/spec"),
    ("class", "/spec/parametersRef"),
    ("class", "/spec/parameters"),
    ("gateway", "/spec/infrastructure"),
    ("gateway", "/spec/tls"),
    ("protected", "/spec/rules/0/filters"),
    ("protected", "/spec/rules/0/matches/0/path/type"),
    ("protected", "/spec/rules/0/backendRefs"),
    ("protected", "/metadata/annotations"),
    ("protected", "/metadata/labels"),
];

/// The findings which say that something is open: a policy whose target is invalid or missing, an unprotected way, a pod
/// that is not strict.
const OPEN: [&str; 8] = ["MG0010", "MG0012", "MG0355", "MG0382", "MG0388", "MG0356", "MG0375", "MG0377"];

/// The objects after a mistake.
struct Mistake {
    description: String,
    objects: Objects,
    /// Whether nobody could tell what was meant, or enforce it. A finding is then all that is left.
    may_open: bool,
}

/// The JSON pointers of all values at or below one.
fn leaves(object: &Value, pointer: String) -> Vec<String> {
    let children: Vec<String> = match object.pointer(&pointer) {
        None => return Vec::new(),
        Some(Value::Object(fields)) => fields.keys().map(|name| name.replace('/', "~1")).collect(),
        Some(Value::Array(items)) => (0..items.len()).map(|index| index.to_string()).collect(),
        Some(_) => return vec![pointer],
    };
    children.iter().flat_map(|child| leaves(object, format!("{pointer}/{child}"))).collect()
}

/// Misspells a value, or makes it invalid.
fn edit(mut objects: Objects, random: &mut StdRng) -> Mistake {
    let of_file = |(file, pointer): (&'static str, &str)| {
        let found = objects.get(file).map(|object| leaves(object, pointer.to_owned()));
        found.unwrap_or_default().into_iter().map(move |leaf| (file, leaf))
    };
    let (file, pointer) = FIELDS.into_iter().flat_map(of_file).choose(random).unwrap();
    let value = objects.get_mut(file).unwrap().pointer_mut(&pointer).unwrap();
    let misspelt = json!(format!("{}x", value.as_str().unwrap_or_default()));
    // A policy that denies `/adminx` is valid, and nothing shows that another path was meant.
    let misspelt = if *value == "/admin" { json!("admin") } else { misspelt };
    *value = [misspelt.clone(), misspelt, json!("Not Valid!"), json!([7])].choose(random).unwrap().clone();
    let names_target = pointer.contains("/target") && !pointer.ends_with("sectionName") || pointer.contains("/labels");
    Mistake { description: format!("{file}{pointer} is {value}"), may_open: names_target, objects }
}

/// Misspells the name of a field in an AuthorizationPolicy, or else in the GatewayParameters.
fn misspell_field(mut objects: Objects, random: &mut StdRng) -> Mistake {
    let file = if objects.contains_key("parameters") { "parameters" } else { "policy" };
    let object = objects.get_mut(file).unwrap();
    let leaf = leaves(object, "/spec".to_owned()).into_iter().choose(random).unwrap();
    let splits = leaf.match_indices('/').map(|(index, _)| leaf.split_at(index));
    let (parent, rest) =
        splits.filter(|(parent, _)| object.pointer(parent).unwrap().is_object()).choose(random).unwrap();
    let name = rest.split('/').nth(1).unwrap().replace("~1", "/");
    let fields = object.pointer_mut(parent).unwrap().as_object_mut().unwrap();
    let value = fields.remove(&name).unwrap();
    fields.insert(format!("{name}x"), value);
    Mistake { description: format!("{file}{parent}/{name} is misspelt"), may_open: parent.contains("/target"), objects }
}

/// Deletes or renames something that a restriction names.
fn remove(shape: Shape, mut objects: Objects, random: &mut StdRng) -> Mistake {
    let is_policy_named = !shape.declaring_files().contains(&"policy");
    let files = ["users", "keys", "checker", "parameters", "ca", "certificate"]
        .into_iter()
        .chain(is_policy_named.then_some("policy"));
    let file = files.filter(|file| objects.contains_key(file)).choose(random).unwrap();
    let description = if random.random() {
        objects.remove(file);
        format!("{file} is deleted")
    } else {
        objects.get_mut(file).unwrap()["metadata"]["name"] = "renamed".into();
        format!("{file} is renamed")
    };
    Mistake { description, objects, may_open: false }
}

/// Renames the protected route or its rule, or a listener.
fn rename_target(shape: Shape, mut objects: Objects) -> Mistake {
    let (file, pointer) = match shape.level {
        Level::Listener => ("gateway", "/spec/listeners/0/name"),
        Level::Rule => ("protected", "/spec/rules/0/name"),
        _ => ("protected", "/metadata/name"),
    };
    *objects.get_mut(file).unwrap().pointer_mut(pointer).unwrap() = "renamed".into();
    Mistake { description: format!("{file}{pointer} is renamed"), objects, may_open: shape.level == Level::Route }
}

/// Adds a route, mostly in another namespace.
fn add_route(shape: Shape, mut objects: Objects, random: &mut StdRng) -> Mistake {
    let path = *["/", "/admin", "/admin/users"].choose(random).unwrap();
    let mut route = shape.route("other", "added", path);
    let mut may_open = false;
    match (shape.entrance, random.random_range(0..3)) {
        (Entrance::Ingress, 0) => {
            let backend = json!({"service": {"name": "vault", "port": {"number": 80}}});
            objects.get_mut("public").unwrap()["spec"]["defaultBackend"] = backend;
        }
        (Entrance::Gateway | Entrance::Ingress, 1) => {
            route = shape.route("shop", "added", path);
            may_open = true;
        }
        (Entrance::Mesh, 0) => {
            objects.insert("alias", worlds::service("other", "alias", "10.96.0.3"));
            objects.insert("alias-slice", worlds::slice("other", "alias", VAULT_POD));
            if random.random() {
                let description = "a Service with an implicit route is added in other".to_owned();
                return Mistake { description, objects, may_open };
            }
            route["spec"]["parentRefs"] = json!([{"group": "", "kind": "Service", "name": "alias"}]);
            route["spec"]["rules"][0]["backendRefs"] = json!([{"name": "alias", "port": 80}]);
        }
        (Entrance::Mesh, 1) => {
            objects.insert("namespace", worlds::namespace("shop", "permissive"));
            may_open = true;
        }
        _ => {}
    }
    objects.insert("added", route.clone());
    Mistake {
        description: format!("a route for {path} is added in {}", route["metadata"]["namespace"]),
        objects,
        may_open,
    }
}

/// A source folder and its leader.
struct Installation {
    folder: tempfile::TempDir,
    applied: Applied,
    running: Option<Running>,
    written: Objects,
}

impl Installation {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        ["run", "source"].iter().for_each(|name| fs::create_dir(folder.path().join(name)).unwrap());
        fs::write(folder.path().join("source/node-labels"), format!("a\nb {}=yes\n", worlds::OFFICE_LABEL)).unwrap();
        Installation { folder, applied: Applied::default(), running: None, written: Objects::new() }
    }

    async fn stop_leader(&mut self) {
        let Some(mut running) = self.running.take() else { return };
        running.control.advance(meshgate_runtime::drain::Phase::Cut);
        while let Some(commit) = running.commits.recv().await {
            self.applied.apply(&commit);
        }
        running.end().await;
    }

    /// Changes the files, starts a leader if there is none, and waits until it has published them.
    async fn publish(&mut self, objects: &Objects) {
        let folder = self.folder.path();
        for (file, object) in objects.iter().filter(|(file, object)| self.written.get(*file) != Some(object)) {
            write(folder, file, &object.to_string());
        }
        for file in self.written.keys().filter(|file| !objects.contains_key(*file)) {
            fs::remove_file(folder.join(format!("source/{file}.yaml"))).unwrap();
        }
        self.written = objects.clone();
        // The lease is real, so it expires if a busy machine stalls the test. A new leader must decide the same.
        let mut read = self.read().await;
        if read.as_ref().is_err_and(|error| error.contains("not the leader")) {
            self.stop_leader().await;
            read = self.read().await;
        }
        read.unwrap();
    }

    async fn read(&mut self) -> Result<(), String> {
        if self.running.is_none() {
            let started = reconciler(self.folder.path(), self.applied.head().epoch + 1, &self.applied);
            self.running.insert(started).next(&self.applied).await;
        }
        let running = self.running.as_mut().unwrap();
        running.leader.read_now(None).await?;
        while let Ok(commit) = running.commits.try_recv() {
            self.applied.apply(&commit);
        }
        Ok(())
    }

    fn table(&self) -> Table {
        let (_, snapshot) = self.applied.held();
        let decoded =
            snapshot.iter().map(|(key, leaf)| (key.clone(), decode_resource(key.kind, &leaf.value).ok().map(Arc::new)));
        Table::default().apply(SnapshotId::default(), &decoded.collect::<Vec<_>>()).0
    }

    fn findings(&self) -> BTreeSet<String> {
        let mut findings = self.running.as_ref().unwrap().leader.book().findings();
        // The public route lets clients send the header that names an API key's owner, which says nothing about paths.
        findings.extend(self.table().findings().into_iter().filter(|finding| finding.code != "MG0376"));
        findings.iter().map(|finding| format!("{} {}", finding.code, finding.message)).collect()
    }

    /// Those with which a client gets as far as sending a request.
    fn schemes(&self) -> &'static [&'static str] {
        let (_, snapshot) = self.applied.held();
        let gateway = snapshot.get(&Key::new(Kind::Gateway, "shop", "web")).map(|it| decode(Kind::Gateway, &it.value));
        let requires_certificate = |listener: &Listener| {
            listener.clients.as_ref().is_some_and(|it| it.mode == ClientValidationMode::AllowValidOnly)
        };
        match gateway {
            Some(Ok(Resource::Gateway(gateway))) if gateway.listeners.iter().all(requires_certificate) => &["http"],
            _ => &["http", "https"],
        }
    }

    /// The ways in which a client without credentials gets to `/admin`.
    fn leaks(&self, entrance: Entrance) -> Vec<String> {
        let table = self.table();
        let client = CLIENT_POD.parse().unwrap();
        let hosts = if entrance == Entrance::Mesh { &MESH_HOSTS[..] } else { &EDGE_HOSTS };
        let origins =
            hosts.iter().flat_map(|host| self.schemes().iter().map(move |scheme| format!("{scheme}://{host}")));
        let urls = origins.flat_map(|origin| PATHS.map(|path| format!("{origin}{path}")));
        let mut leaks: Vec<String> = urls.filter(|url| passes(&table, url)).collect();
        if entrance == Entrance::Mesh && table.workload(VAULT_POD.parse().unwrap()).is_some() {
            let urls = PATHS.map(|path| format!("http://{SECOND_HOST}{path}"));
            leaks.extend(urls.into_iter().filter(|url| passes(&table, url)));
            let to = format!("{VAULT_POD}:3000").parse().unwrap();
            let origin = Origin::Client(client);
            let flow = Flow { origin, to, transport: Transport::Tcp, node: Some("a"), to_own_node: false };
            let is_strict = self.written["namespace"] == worlds::namespace("shop", "strict");
            leaks.extend((table.judge(&flow).of_bytes().is_ok() || !is_strict).then(|| "the pod's address".to_owned()));
        }
        leaks
    }
}

fn explain<'t>(table: &'t Table, url: &str) -> Vec<RouteExplanation<'t>> {
    let (parts, ()) = http::Request::get(url).body(()).unwrap().into_parts();
    let sender = Sender { address: CLIENT_POD.parse().ok(), ..Sender::default() };
    table.explain_from(&sender, parts, |_| true).unwrap_or_default()
}

fn is_closed(table: &Table, entrance: Entrance) -> bool {
    let host = if entrance == Entrance::Mesh { MESH_HOSTS[0] } else { EDGE_HOSTS[0] };
    let explained = ["http", "https"].map(|scheme| explain(table, &format!("{scheme}://{host}/admin")));
    explained.iter().flatten().all(|it| it.forecast.reply.is_some_and(|(status, _)| status >= 404))
}

fn passes(table: &Table, url: &str) -> bool {
    explain(table, url).iter().filter(|explained| table.is_served_by(explained.gateway, "a")).any(|explained| {
        let is_checked = explained
            .forecast
            .possible
            .iter()
            .any(|it| ["service", "presents no certificate"].iter().any(|text| it.condition.contains(text)));
        let reaches_pod = explained.endpoints.iter().any(|(_, it)| it.address.ip().to_string() == VAULT_POD);
        explained.rejected.is_none() && explained.forecast.reply.is_none() && !is_checked && reaches_pod
    })
}

/// Adds the objects one by one. Nothing passes from the moment at which the restriction is declared.
async fn arrive_in_any_order(shape: Shape, site: &mut Installation, random: &mut StdRng) -> Result<(), String> {
    let mut rest = Vec::from_iter(shape.objects());
    rest.shuffle(random);
    // It says whether a pod is strict.
    rest.sort_by_key(|(file, _)| *file != "namespace");
    let mut objects = Objects::from_iter(rest.drain(..1));
    let is_of_service = shape.entrance == Entrance::Mesh && shape.level != Level::PodPolicy;
    let of_mesh: &[&str] = if is_of_service { &["service", "protected"] } else { &[] };
    let declaring = [shape.declaring_files(), of_mesh].concat();
    for (file, object) in rest {
        objects.insert(file, object);
        if random.random_ratio(1, 8) {
            site.stop_leader().await;
        }
        site.publish(&objects).await;
        let leaks = site.leaks(shape.entrance);
        if declaring.iter().all(|file| objects.contains_key(file)) && !leaks.is_empty() {
            return Err(format!("with only {:?}, these pass: {leaks:?}", objects.keys()));
        }
    }
    Ok(())
}

async fn make_mistake(shape: Shape, site: &mut Installation, random: &mut StdRng) -> Result<(), String> {
    let objects = shape.objects();
    let is_authorization = matches!(shape.restriction, Restriction::Authorization(_));
    let mistake = match random.random_range(0..8) {
        0..2 if is_authorization || objects.contains_key("parameters") => misspell_field(objects.clone(), random),
        0..4 => edit(objects.clone(), random),
        4 => remove(shape, objects.clone(), random),
        5 => rename_target(shape, objects.clone()),
        _ => add_route(shape, objects.clone(), random),
    };
    let moment = *["from the start", "under a leader", "without a leader"].choose(random).unwrap();
    if moment == "from the start" && random.random() {
        // Then an earlier leader has published something else.
        site.publish(&Objects::from([("service", objects["service"].clone())])).await;
        site.stop_leader().await;
    } else if moment != "from the start" {
        site.publish(&objects).await;
        let is_served = shape.entrance != Entrance::Mesh || site.table().workload(VAULT_POD.parse().unwrap()).is_some();
        assert!(!is_closed(&site.table(), shape.entrance), "{shape:?} is closed without a mistake");
        assert_eq!(
            (site.findings(), site.leaks(shape.entrance), is_served),
            (BTreeSet::new(), vec![], true),
            "{shape:?}"
        );
    }
    if moment == "without a leader" {
        site.stop_leader().await;
    }
    for leader in ["this leader", "the next leader"] {
        site.publish(&mistake.objects).await;
        let (leaks, findings) = (site.leaks(shape.entrance), site.findings());
        let is_reported = mistake.may_open && findings.iter().any(|it| OPEN.contains(&&it[..6]));
        if !leaks.is_empty() && !is_reported {
            return Err(format!("{}, {moment}; with {leader}, {} passes; {findings:?}", mistake.description, leaks[0]));
        }
        site.stop_leader().await;
    }
    Ok(())
}

async fn run(seed: u64) -> Option<String> {
    let shapes = worlds::shapes();
    let shape = shapes[seed as usize % shapes.len()];
    let mut random = StdRng::seed_from_u64(seed);
    let mut site = Installation::new();
    let result = if random.random_ratio(1, 8) {
        arrive_in_any_order(shape, &mut site, &mut random).await
    } else {
        make_mistake(shape, &mut site, &mut random).await
    };
    site.stop_leader().await;
    result.err().map(|problem| format!("seed {seed}, {shape:?}: {problem}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_mistake_opens_no_protected_backend() {
    let seeds = std::env::var("MESHGATE_SEEDS").unwrap_or_else(|_| "0..750".to_owned());
    let (first, end) = seeds.split_once("..").expect("MESHGATE_SEEDS is FIRST..END");
    let seeds = stream::iter(first.parse().unwrap()..end.parse().unwrap());
    // Each world has a thread for its checks, which would otherwise share one core, or delay the leaders' tasks.
    let runs = seeds.map(|seed| spawn_blocking(move || Handle::current().block_on(run(seed)))).buffer_unordered(8);
    let failures: Vec<String> = runs.filter_map(async |failure| failure.unwrap()).collect().await;
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_spelling_that_is_served_passes_without_the_restriction() {
    for shape in worlds::shapes().into_iter().filter(|shape| shape.level == Level::Route).step_by(7) {
        let mut objects = shape.objects();
        objects.remove("policy");
        let mut site = Installation::new();
        site.publish(&objects).await;
        assert!(site.leaks(shape.entrance).len() > 20, "{shape:?}: {:?}", site.leaks(shape.entrance));
        site.stop_leader().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_implicit_route_serves_only_what_the_restricted_service_leaves_open() {
    let shape = Shape { entrance: Entrance::Mesh, restriction: Restriction::Password, level: Level::Route };
    let mut site = Installation::new();
    site.publish(&shape.objects()).await;
    let table = site.table();
    assert_eq!(["/open", "/admin"].map(|path| passes(&table, &format!("http://{SECOND_HOST}{path}"))), [true, false]);
    site.stop_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_pods_applies_its_restrictions_before_a_request_waits() {
    let mut objects =
        Shape { entrance: Entrance::Mesh, restriction: Restriction::Password, level: Level::Route }.objects();
    objects.retain(|file, _| !["pod", "slice", "second-slice"].contains(file));
    for file in ["service", "second"] {
        objects.get_mut(file).unwrap()["metadata"]["annotations"] = json!({"meshgate.dev/wait-for-endpoints": "1m"});
    }
    let mut site = Installation::new();
    // `/open` is public, but the future pods of `second` serve only `/admin`.
    for (backend, expected) in [("vault", [None, Some(401)]), ("second", [Some(403), Some(401)])] {
        let rules = json!([{"backendRefs": [{"name": backend, "port": 80}]}]);
        let alias = json!({"parentRefs": [{"group": "", "kind": "Service", "name": "checker"}], "rules": rules});
        objects.insert("alias", worlds::object("HTTPRoute", "shop", "alias", alias));
        objects.get_mut("protected").unwrap()["spec"]["rules"][0]["backendRefs"][0]["name"] = backend.into();
        site.publish(&objects).await;
        let table = site.table();
        let reply = |path| explain(&table, &format!("http://checker.shop{path}")).remove(0).forecast.reply;
        assert_eq!(["/open", "/admin"].map(|path| reply(path).map(|(status, _)| status)), expected, "{backend}");
    }
    site.stop_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_service_for_future_pods_applies_their_restrictions_before_a_request_waits() {
    let mut objects =
        Shape { entrance: Entrance::Mesh, restriction: Restriction::Password, level: Level::Route }.objects();
    objects.retain(|file, _| !["pod", "slice", "second", "second-slice"].contains(file));
    objects.get_mut("protected").unwrap()["spec"]["rules"][0]["backendRefs"][0]["name"] = "vault".into();
    objects.get_mut("service").unwrap()["spec"]["selector"] = json!({"app": "vault", "tier": "web"});
    let mut site = Installation::new();
    for (selector, target_port, expected) in [
        (json!({"app": "vault", "tier": "web"}), 3000, Some(401)),
        (json!({"app": "other", "tier": "web"}), 3000, None),
        (json!({"app": "vault"}), 3000, Some(401)),
        (json!({"app": "vault"}), 9090, None),
        (json!({"app": "vault", "tier": "web", "version": "2"}), 3000, Some(401)),
    ] {
        let mut alias = worlds::service("shop", "alias", "10.96.0.9");
        alias["metadata"]["annotations"] = json!({"meshgate.dev/wait-for-endpoints": "1m"});
        alias["spec"]["selector"] = selector.clone();
        alias["spec"]["ports"][0]["targetPort"] = target_port.into();
        objects.insert("alias", alias);
        let rules = json!([{"backendRefs": [{"name": "alias", "port": 80}]}]);
        let route = json!({"parentRefs": [{"group": "", "kind": "Service", "name": "alias"}], "rules": rules});
        objects.insert("alias-route", worlds::object("HTTPRoute", "shop", "alias", route));
        site.publish(&objects).await;
        let table = site.table();
        let reply = |path| explain(&table, &format!("http://alias.shop{path}")).remove(0).forecast.reply;
        let statuses = ["/open", "/admin"].map(|path| reply(path).map(|(status, _)| status));
        assert_eq!(statuses, [None, expected], "{selector} at {target_port}");
    }
    site.stop_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sleeping_service_excuses_only_a_policy_that_may_select_its_pods() {
    let mut objects =
        Shape { entrance: Entrance::Mesh, restriction: Restriction::Password, level: Level::Route }.objects();
    objects.retain(|file, _| !["pod", "slice"].contains(file));
    objects.get_mut("service").unwrap()["metadata"]["annotations"] = json!({"meshgate.dev/wait-for-endpoints": "1m"});
    let mut site = Installation::new();
    for (app, is_reported) in [("vault", false), ("vualt", true)] {
        let pods =
            json!({"targetRefs": [{"kind": "Pod", "selector": {"matchLabels": {"app": app}}}], "action": "ALLOW"});
        objects.insert("of-pods", worlds::object("AuthorizationPolicy", "shop", "pods", pods));
        site.publish(&objects).await;
        let findings = site.findings();
        assert_eq!(findings.iter().any(|finding| finding.starts_with("MG0356")), is_reported, "{findings:?}");
    }
    site.stop_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_says_whether_the_wait_or_the_timeout_ends_first() {
    let mut objects =
        Shape { entrance: Entrance::Gateway, restriction: Restriction::Password, level: Level::Route }.objects();
    objects.retain(|file, _| !["pod", "slice"].contains(file));
    objects.get_mut("service").unwrap()["metadata"]["annotations"] = json!({"meshgate.dev/wait-for-endpoints": "1m"});
    let mut site = Installation::new();
    for (timeout, reply, end) in [("2m", (503, "wait_expired"), "within 1m"), ("5s", (504, "timeout"), "within 5s")] {
        objects.get_mut("public").unwrap()["spec"]["rules"][0]["timeouts"] = json!({"request": timeout});
        site.publish(&objects).await;
        let possible = explain(&site.table(), "http://shop.test/open").remove(0).forecast.possible;
        assert!(possible.iter().any(|it| it.reply == reply && it.condition.ends_with(end)), "{possible:?}");
    }
    site.stop_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_to_which_no_request_can_move_gets_a_finding() {
    let mut objects =
        Shape { entrance: Entrance::Gateway, restriction: Restriction::Password, level: Level::Route }.objects();
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "name": "public"});
    let policy = json!({"targetRefs": [target], "backend": {"standby": [{"name": "checker"}]}});
    objects.insert("standby", worlds::object("RoutePolicy", "shop", "standby", policy));
    let backend = |name: &str, weight: u32| json!({"name": name, "port": 80, "weight": weight});
    let mut site = Installation::new();
    for (backends, is_reported) in [
        (json!([backend("vault", 1), backend("checker", 0)]), false),
        (json!([backend("vault", 1), backend("checker", 1)]), true),
        (json!([backend("checker", 0)]), true),
    ] {
        objects.get_mut("public").unwrap()["spec"]["rules"][0]["backendRefs"] = backends.clone();
        site.publish(&objects).await;
        let findings = site.findings();
        assert_eq!(findings.iter().any(|it| it.starts_with("MG0395")), is_reported, "{backends}: {findings:?}");
    }
    site.stop_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_in_what_a_route_matches_does_not_hand_its_path_to_a_public_route() {
    let shape = Shape { entrance: Entrance::Gateway, restriction: Restriction::Password, level: Level::Route };
    let admin = json!({"path": {"value": "/admin"}});
    let mistakes = [
        ("/spec/hostnames", json!(["https://Shop.test/"])),
        ("/spec/hostnames", json!(["*", "shop.test"])),
        ("/spec/parentRefs", json!([{"name": "web", "port": 0}, {"name": ""}])),
        ("/spec/hostnames", json!("shop.test")),
        ("/spec", json!({"parentRefs": {"name": "web"}, "hostnames": ["shop.test"], "rule": [{"matches": admin}]})),
        ("/spec/rules/0/matches/0", json!({"path": {"value": "admin"}, "comment": "staff"})),
        ("/spec/rules/0/matches/0/path", json!({"type": "Regex", "value": "/adm.*"})),
        ("/spec/rules/0/name", json!("Not Valid!")),
        ("/spec/rules/0/matches", json!([{"path": {"value": "/a/../b"}}, admin])),
        ("/spec/rules/0/matches", json!([{"pth": admin["path"]}])),
        (
            "/spec/rules/0/matches",
            json!([{"path": admin["path"], "method": "get", "headers": [{"name": "a b", "value": "c"}]}]),
        ),
        ("/spec/rules", json!([{"matches": [{"path": {"value": "/a/../b"}}]}, {"matchs": [admin]}])),
    ];
    for (pointer, value) in mistakes {
        let mut objects = shape.objects();
        *objects.get_mut("protected").unwrap().pointer_mut(pointer).unwrap() = value.clone();
        let mut site = Installation::new();
        site.publish(&objects).await;
        assert_eq!(site.leaks(shape.entrance), [""; 0], "{pointer} is {value}");
        assert!(passes(&site.table(), "http://shop.test/open"), "{pointer} is {value}");
        site.stop_leader().await;
    }
}
