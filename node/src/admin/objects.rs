//! The `Objects` service. The leader builds each response, and the called peer adds the findings of its routing table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use meshgate_control::QueryView;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use meshgate_proto::admin as pb;
use meshgate_proto::admin::objects_server::Objects;
use meshgate_replica::replicate::ForwardError;
use prost::Message;
use tonic::{Request, Response, Status};

use super::fan_out::{LEADER_TIMEOUT, ask_leader};
use super::leader::in_namespace;
use super::table_findings::TableFindings;
use super::{AdminContext, count};

/// The names of forwarded calls. Older peers have none of them.
pub(super) const POLICIES: &str = "policies";
pub(super) const NAMES: &str = "object_names";
pub(super) const DESCRIBE: &str = "describe_object";

const NOT_READY: &str = "the leader has changed, is busy or has not read its source";

type Reply<T> = Result<Response<T>, Status>;

/// Builds a response on the leader.
type Build<Q, R> = fn(&QueryView<'_>, &Findings, &Q) -> R;

/// Findings by object.
pub(super) struct Findings(BTreeMap<ObjectRef, Vec<Finding>>);

impl Findings {
    fn new(findings: Vec<Finding>) -> Self {
        let mut by_object: BTreeMap<ObjectRef, Vec<Finding>> = BTreeMap::new();
        for finding in findings {
            if let Some(object) = finding.object.clone() {
                by_object.entry(object).or_default().push(finding);
            }
        }
        Self(by_object)
    }

    fn of(&self, object: &ObjectRef) -> Vec<pb::Finding> {
        self.0.get(object).map(|findings| in_namespace(findings, "").collect()).unwrap_or_default()
    }

    fn has_error(&self, object: &ObjectRef) -> bool {
        self.0.get(object).into_iter().flatten().any(|finding| finding.severity == Severity::Error)
    }

    /// Adds an object's findings to a response of the leader, and corrects its state.
    fn amend(&self, object: &ObjectRef, state: &mut String, findings: &mut Vec<pb::Finding>) {
        findings.extend(self.of(object));
        if self.has_error(object) {
            "rejected".clone_into(state);
        }
    }

    fn state(&self, object: &ObjectRef, why_inactive: &str) -> &'static str {
        if self.has_error(object) {
            return "rejected";
        }
        if why_inactive.is_empty() { "active" } else { "inactive" }
    }

    fn add_to(&self, policies: &mut [pb::PolicyInfo]) {
        for policy in policies {
            if let Some(object) = object_named(&policy.kind, &policy.namespace, &policy.name) {
                self.amend(&object, &mut policy.state, &mut policy.findings);
            }
        }
    }
}

pub(super) struct ObjectsService {
    context: Arc<AdminContext>,
    table_findings: Arc<TableFindings>,
}

impl ObjectsService {
    pub(super) fn new(context: Arc<AdminContext>, table_findings: Arc<TableFindings>) -> Self {
        Self { context, table_findings }
    }

    async fn call<Q, R>(&self, method: &str, request: Q, build: Build<Q, R>) -> Result<R, Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        if self.context.leader_service().is_none() {
            return ask_leader(&self.context, method, request.encode_to_vec(), LEADER_TIMEOUT).await;
        }
        query(&self.context, request, build).await.ok_or_else(|| Status::unavailable(NOT_READY))
    }

    fn findings_of_table(&self) -> Findings {
        let findings = self.context.current().map(|applied| self.table_findings.of(&applied.table).to_vec());
        Findings::new(findings.unwrap_or_default())
    }
}

#[tonic::async_trait]
impl Objects for ObjectsService {
    async fn list_policies(&self, request: Request<pb::ListPoliciesRequest>) -> Reply<pb::ListPoliciesResponse> {
        let mut response = self.call(POLICIES, request.into_inner(), policies).await?;
        self.findings_of_table().add_to(&mut response.policies);
        Ok(Response::new(response))
    }

    async fn list_objects(&self, request: Request<pb::ListObjectsRequest>) -> Reply<pb::ListObjectsResponse> {
        self.call(NAMES, request.into_inner(), names).await.map(Response::new)
    }

    async fn describe_object(&self, request: Request<pb::DescribeObjectRequest>) -> Reply<pb::DescribeObjectResponse> {
        let request = request.into_inner();
        let object = object_named(&request.kind, &request.namespace, &request.name)
            .ok_or_else(|| Status::invalid_argument(format!("meshgate does not read the kind {:?}", request.kind)))?;
        let mut response = self.call(DESCRIBE, request, describe).await?;
        let of_table = self.findings_of_table();
        of_table.add_to(&mut response.policies);
        of_table.amend(&object, &mut response.state, &mut response.findings);
        Ok(Response::new(response))
    }
}

/// Responds to a call that another peer has forwarded.
pub(super) async fn respond<Q: Message + Default + 'static, R: Message + 'static>(
    context: Arc<AdminContext>,
    body: Bytes,
    build: Build<Q, R>,
) -> Result<Bytes, ForwardError> {
    let request = Q::decode(body).map_err(|error| ForwardError::Invalid(error.to_string()))?;
    let response = query(&context, request, build).await;
    Ok(response.ok_or_else(|| ForwardError::Unavailable(NOT_READY.to_owned()))?.encode_to_vec().into())
}

async fn query<Q: Send + 'static, R: Send + 'static>(
    context: &AdminContext,
    request: Q,
    build: Build<Q, R>,
) -> Option<R> {
    let service = context.leader_service()?;
    service.compiled().await.ok()?;
    let findings = Findings::new(service.leader.book().all_findings());
    service.leader.run_query(move |view| build(view, &findings, &request)).await
}

pub(super) fn policies(
    view: &QueryView<'_>,
    findings: &Findings,
    request: &pb::ListPoliciesRequest,
) -> pb::ListPoliciesResponse {
    let mut response = pb::ListPoliciesResponse::default();
    let kinds = ObjectKind::ALL.iter().copied().filter(|kind| kind.is_policy());
    let all = kinds.flat_map(|kind| known(view, findings, kind, &request.namespace));
    let is_wanted = |name: &ObjectRef| {
        request.namespace.is_empty() || view.compiler.is_policy_of_namespace(name, &request.namespace)
    };
    response.policies.extend(all.filter(is_wanted).map(|name| policy(view, findings, &name)));
    response.policies.sort_by(|a, b| a.kind.cmp(&b.kind));
    response
}

pub(super) fn names(
    view: &QueryView<'_>,
    findings: &Findings,
    request: &pb::ListObjectsRequest,
) -> pb::ListObjectsResponse {
    let mut response = pb::ListObjectsResponse::default();
    if let Some(kind) = kind_named(&request.kind) {
        response.objects.extend(known(view, findings, kind, &request.namespace).iter().map(ObjectRef::reference));
    }
    response
}

pub(super) fn describe(
    view: &QueryView<'_>,
    findings: &Findings,
    request: &pb::DescribeObjectRequest,
) -> pb::DescribeObjectResponse {
    let mut response = pb::DescribeObjectResponse::default();
    let object = object_named(&request.kind, &request.namespace, &request.name);
    let Some(object) = object.clone().filter(|it| is_known(view, findings, it)) else {
        response.state = "not_found".to_owned();
        let users = object.map(|it| shown_users(view, findings, &it)).unwrap_or_default();
        if !users.is_empty() {
            response.reason = format!("it is needed by {}", users.join(", "));
        }
        return response;
    };
    response.findings = findings.of(&object);
    response.policies.extend(view.compiler.policies_of(&object).iter().map(|name| policy(view, findings, name)));
    if let Some(own) = response.policies.first().filter(|it| it.kind == object.kind.name()) {
        response.state.clone_from(&own.state);
        response.reason.clone_from(&own.reason);
    } else {
        let why_inactive = (view.reason_not_served)(&object);
        response.state = findings.state(&object, why_inactive.as_deref().unwrap_or_default()).to_owned();
        response.reason = why_inactive.unwrap_or_else(|| view.compiler.problems_of_route(&object).join("; "));
    }
    for detail in view.compiler.details(&object) {
        let mut message = pb::ObjectDetail::default();
        message.name = detail.name.to_owned();
        message.value = detail.value;
        response.details.push(message);
    }
    response
}

fn policy(view: &QueryView<'_>, findings: &Findings, name: &ObjectRef) -> pb::PolicyInfo {
    let summary = view.compiler.summarize_policy(name);
    let mut policy = pb::PolicyInfo::default();
    policy.kind = name.kind.name().to_owned();
    policy.namespace = name.namespace.to_string();
    policy.name = name.name.to_string();
    policy.targets = summary.targets;
    policy.effects = summary.effects;
    policy.pods = summary.pods.map(count);
    policy.reason = summary.why_inactive.unwrap_or_default();
    policy.state = findings.state(name, &policy.reason).to_owned();
    if findings.has_error(name) && policy.reason.is_empty() {
        let ancestors = view.compiler.ancestors_that_accept(name);
        if !ancestors.is_empty() {
            policy.reason = format!("it still applies to {}", ancestors.join(", "));
        }
    }
    policy.findings = findings.of(name);
    policy
}

/// The objects of a kind, including those that only a finding names. An empty `namespace` selects all.
fn known(view: &QueryView<'_>, findings: &Findings, kind: ObjectKind, namespace: &str) -> BTreeSet<ObjectRef> {
    let all = view.compiler.names_of(kind).into_iter().chain(findings.0.keys().filter(|it| it.kind == kind));
    let is_for_all = namespace.is_empty() || !kind.is_namespaced();
    let mut names = BTreeSet::from_iter(all.filter(|it| is_for_all || *it.namespace == *namespace).cloned());
    if kind == ObjectKind::Namespace {
        // A source folder need not declare its namespaces.
        names.extend(view.compiler.used_namespaces().into_iter().map(|name| ObjectRef::new(kind, "", name)));
    }
    names.retain(|name| !is_hidden(view, findings, name));
    names
}

/// Whether [`known`] has the object.
fn is_known(view: &QueryView<'_>, findings: &Findings, name: &ObjectRef) -> bool {
    findings.0.contains_key(name)
        || (view.compiler.declares(name) && !is_hidden(view, findings, name))
        || (name.kind == ObjectKind::Namespace && view.compiler.used_namespaces().contains(&*name.name))
}

/// The port is unauthenticated, so it shows an object with data only if a served object or a finding names it.
fn is_hidden(view: &QueryView<'_>, findings: &Findings, name: &ObjectRef) -> bool {
    name.kind.is_referenced_data()
        && !findings.0.contains_key(name)
        && view.compiler.reason_not_served(name).is_some()
        && shown_users(view, findings, name).is_empty()
}

/// The objects that refer to `name`, and are served or name it in a finding.
fn shown_users(view: &QueryView<'_>, findings: &Findings, name: &ObjectRef) -> Vec<String> {
    let is_shown = |user: &&ObjectRef| {
        view.compiler.reason_not_served(user).is_none()
            || findings.0.get(*user).into_iter().flatten().any(|it| it.message.contains(&*name.name))
    };
    view.compiler.referrers_of(name).into_iter().filter(is_shown).map(ObjectRef::reference).collect()
}

fn kind_named(name: &str) -> Option<ObjectKind> {
    ObjectKind::ALL.iter().copied().find(|kind| kind.name().eq_ignore_ascii_case(name))
}

fn object_named(kind: &str, namespace: &str, name: &str) -> Option<ObjectRef> {
    kind_named(kind).map(|kind| ObjectRef::new(kind, if kind.is_namespaced() { namespace } else { "" }, name))
}

#[cfg(test)]
mod tests {
    use meshgate_core::compile::codes::SUCCESSOR_NOT_FOUND;

    use super::*;

    #[test]
    fn an_error_of_the_table_rejects_an_active_object() {
        let class = ObjectRef::new(ObjectKind::IngressClass, "", "old");
        for (severity, expected) in [(Severity::Warning, "active"), (Severity::Error, "rejected")] {
            let mut finding = Finding::new(SUCCESSOR_NOT_FOUND.id, severity, "");
            finding.object = Some(class.clone());
            let mut state = "active".to_owned();
            Findings::new(vec![finding]).amend(&class, &mut state, &mut Vec::new());
            assert_eq!(state, expected);
        }
    }
}
