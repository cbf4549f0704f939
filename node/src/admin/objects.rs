//! The `Objects` service. The leader builds each response, and the called peer adds the findings of its routing table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use meshgate_control::LeaderView;
use meshgate_core::compile::PolicySummary;
use meshgate_core::intent::{Finding, ObjectKind, ObjectRef, Severity};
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
type Build<Q, R> = fn(&LeaderView<'_>, &Findings, &Q) -> R;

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

    fn state(&self, object: &ObjectRef, why_inactive: &str) -> &'static str {
        if self.0.get(object).into_iter().flatten().any(|finding| finding.severity == Severity::Error) {
            return "rejected";
        }
        if why_inactive.is_empty() { "active" } else { "inactive" }
    }

    fn add_to(&self, policies: &mut [pb::PolicyInfo]) {
        for policy in policies {
            if let Some(object) = object_named(&policy.kind, &policy.namespace, &policy.name) {
                policy.findings.extend(self.of(&object));
            }
        }
    }
}

pub(super) struct ObjectsService {
    context: Arc<AdminContext>,
    table_findings: TableFindings,
}

impl ObjectsService {
    pub(super) fn new(context: Arc<AdminContext>) -> Self {
        Self { context, table_findings: TableFindings::default() }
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
        response.findings.extend(of_table.of(&object));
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
    let leader = context.leader.as_ref()?;
    let book = leader.book().clone();
    leader.query(move |view| build(view, &Findings::new(book.findings()), &request)).await
}

pub(super) fn policies(
    view: &LeaderView<'_>,
    findings: &Findings,
    request: &pb::ListPoliciesRequest,
) -> pb::ListPoliciesResponse {
    let mut response = pb::ListPoliciesResponse::default();
    let all = PolicySummary::kinds().flat_map(|kind| known(view, findings, kind, &request.namespace));
    response.policies.extend(all.map(|name| policy(view, findings, &name)));
    response.policies.sort_by(|a, b| a.kind.cmp(&b.kind));
    response
}

pub(super) fn names(
    view: &LeaderView<'_>,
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
    view: &LeaderView<'_>,
    findings: &Findings,
    request: &pb::DescribeObjectRequest,
) -> pb::DescribeObjectResponse {
    let mut response = pb::DescribeObjectResponse::default();
    let object = object_named(&request.kind, &request.namespace, &request.name);
    let Some(object) = object.filter(|it| known(view, findings, it.kind, &it.namespace).contains(it)) else {
        response.state = "not_found".to_owned();
        return response;
    };
    let why_inactive = if PolicySummary::kinds().any(|kind| kind == object.kind) {
        view.compiler.policy_summary(&object).why_inactive
    } else {
        (view.why_not_served)(&object)
    };
    response.reason = why_inactive.unwrap_or_default();
    response.state = findings.state(&object, &response.reason).to_owned();
    response.findings = findings.of(&object);
    response.policies.extend(view.compiler.policies_for(&object).iter().map(|name| policy(view, findings, name)));
    for detail in view.compiler.details_of(&object) {
        let mut message = pb::ObjectDetail::default();
        message.name = detail.name.to_owned();
        message.value = detail.value;
        response.details.push(message);
    }
    response
}

fn policy(view: &LeaderView<'_>, findings: &Findings, name: &ObjectRef) -> pb::PolicyInfo {
    let summary = view.compiler.policy_summary(name);
    let mut policy = pb::PolicyInfo::default();
    policy.kind = name.kind.name().to_owned();
    policy.namespace = name.namespace.to_string();
    policy.name = name.name.to_string();
    policy.targets = summary.targets;
    policy.effects = summary.effects;
    policy.pods = summary.pods.map(count);
    policy.reason = summary.why_inactive.unwrap_or_default();
    policy.state = findings.state(name, &policy.reason).to_owned();
    policy.findings = findings.of(name);
    policy
}

/// The objects of a kind, including those that only a finding names. An empty `namespace` selects all.
fn known(view: &LeaderView<'_>, findings: &Findings, kind: ObjectKind, namespace: &str) -> BTreeSet<ObjectRef> {
    let all = view.compiler.declared_names(kind).into_iter().chain(findings.0.keys().filter(|it| it.kind == kind));
    let is_for_all = namespace.is_empty() || !kind.is_namespaced();
    let mut names = BTreeSet::from_iter(all.filter(|it| is_for_all || *it.namespace == *namespace).cloned());
    if kind == ObjectKind::Namespace {
        // A source folder need not declare its namespaces.
        let objects = ObjectKind::ALL.iter().flat_map(|kind| view.compiler.declared_names(*kind));
        let used = BTreeSet::from_iter(objects.map(|it| &*it.namespace).filter(|name| !name.is_empty()));
        names.extend(used.into_iter().map(|name| ObjectRef::new(kind, "", name)));
    }
    names
}

fn kind_named(name: &str) -> Option<ObjectKind> {
    ObjectKind::ALL.iter().copied().find(|kind| kind.name().eq_ignore_ascii_case(name))
}

fn object_named(kind: &str, namespace: &str, name: &str) -> Option<ObjectRef> {
    kind_named(kind).map(|kind| ObjectRef::new(kind, if kind.is_namespaced() { namespace } else { "" }, name))
}
