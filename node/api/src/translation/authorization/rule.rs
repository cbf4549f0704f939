//! One rule of an AuthorizationPolicy.

use std::sync::Arc;

use meshgate_core::filter::modifiable;
use meshgate_core::misleading;
use meshgate_core::sanitize::Cidr;
use meshgate_core::sanitize::path::pattern as canonical;
use meshgate_core::snapshot::{HeaderCondition, InspectedRequest, PathRange, RequestMatch, SourceMatch, TrafficRule};
use serde::de::DeserializeOwned;

use crate::translation::check::{Checker, quote};
use crate::translation::network_policy::reject_unknown_fields;
use crate::translation::parameters::parse_ranges;
use crate::translation::{code, pattern, strict};
use crate::types::authorization::{
    Header, HttpAttributes, MAX_ITEMS, Path, PathType, Rule, Source, SourceName, SourceType,
};
use crate::types::route_policy::MAX_ADDRESS_RANGES;
use crate::types::{Deferred, METHODS};

/// The wildcard name, which matches every name in a namespace.
const ALL: &str = "*";

/// Reads the rules of one policy.
pub(super) struct RuleReader<'c> {
    pub(super) denies: bool,
    pub(super) is_for_gateways: bool,
    pub(super) check: &'c mut Checker,
}

impl RuleReader<'_> {
    pub(super) fn rule(&mut self, at: &str, item: Rule) -> TrafficRule {
        let mut rule = TrafficRule::default();
        rule.sources = item.sources.map(|all| self.sources(&format!("{at}.sources"), all, !self.denies));
        if let Some(all) = self.decode(at, "notSources", &item.not_sources) {
            rule.not_sources = self.sources(&format!("{at}.notSources"), all, false);
        }
        reject_unknown_fields(at, &item.rest, self.check);
        let field = format!("{at}.networkAttributes");
        let network = item.network_attributes.unwrap_or_default();
        let not_ports = self.decode_list(&field, "notPorts", &network.not_ports);
        rule.ports =
            self.each(&format!("{field}.ports"), network.ports, |this, at, port| Some(this.check.port(at, port)));
        rule.not_ports =
            self.each(&format!("{field}.notPorts"), not_ports, |this, at, port| Some(this.check.port(at, port)));
        rule.clients = self.ranges(&field, "clientAddresses", &network.client_addresses);
        rule.not_clients = self.ranges(&field, "notClientAddresses", &network.not_client_addresses);
        reject_unknown_fields(&field, &network.rest, self.check);
        rule.http = item.http_attributes.map(|http| Arc::new(self.http(&format!("{at}.httpAttributes"), http)));
        rule.is_for_http_listeners = self.denies && rule.http.is_some() && rule.ports.is_empty();
        if rule.is_for_http_listeners && !self.is_for_gateways {
            let message = "is required in a DENY with httpAttributes, which also denies all that is not read as HTTP on its ports";
            self.check.refuse(code::REQUIRED, &format!("{field}.ports"), message);
        }
        rule
    }

    fn decode<T: DeserializeOwned>(&mut self, at: &str, name: &str, field: &Deferred<T>) -> Option<T> {
        strict::decode(&format!("{at}.{name}"), field, self.check)
    }

    fn decode_list<T: DeserializeOwned>(&mut self, at: &str, name: &str, field: &Deferred<Vec<T>>) -> Vec<T> {
        let items: Vec<T> = self.decode(at, name, field).unwrap_or_default();
        self.check.count(&format!("{at}.{name}"), items.len(), 0, MAX_ITEMS);
        items
    }

    /// Reads a condition that only a Gateway can check. An empty list, as a template may leave it, would match everything.
    fn edge_condition(&mut self, at: &str, field: &Deferred<Vec<String>>, max: usize) -> Vec<String> {
        let Some(items) = strict::decode(at, field, self.check) else { return Vec::new() };
        if !self.is_for_gateways {
            let message = "needs a Gateway or an IngressClass as the target; for pods, use sources or a NetworkPolicy";
            self.check.refuse(code::CONFLICT, at, message);
        }
        self.check.count(at, items.len(), 1, max);
        items
    }

    fn ranges(&mut self, at: &str, name: &str, field: &Deferred<Vec<String>>) -> Vec<Cidr> {
        let at = format!("{at}.{name}");
        parse_ranges(&at, &self.edge_condition(&at, field, MAX_ADDRESS_RANGES), self.check)
    }

    fn hosts(&mut self, at: &str, name: &str, field: &Deferred<Vec<String>>) -> Vec<String> {
        let hosts = self.edge_condition(&format!("{at}.{name}"), field, MAX_ITEMS);
        for (i, host) in hosts.iter().enumerate() {
            self.check.text(&format!("{at}.{name}[{i}]"), host, &pattern::HOSTNAME);
        }
        hosts
    }

    fn each<T, U>(&mut self, at: &str, items: Vec<T>, read: impl Fn(&mut Self, &str, T) -> Option<U>) -> Vec<U> {
        items.into_iter().enumerate().filter_map(|(i, item)| read(self, &format!("{at}[{i}]"), item)).collect()
    }

    /// `admits` says that these are the `sources` of an ALLOW, where one that matches nobody opens nothing.
    fn sources(&mut self, at: &str, all: Vec<Source>, admits: bool) -> Vec<SourceMatch> {
        if self.is_for_gateways {
            let message = "must be omitted for a Gateway target, because its clients have no mesh identity";
            self.check.refuse(code::CONFLICT, at, message);
        }
        self.check.count(at, all.len(), usize::from(!admits), MAX_ITEMS);
        self.each(at, all, |this, at, source| this.source(at, source, admits))
    }

    fn source(&mut self, at: &str, source: Source, admits: bool) -> Option<SourceMatch> {
        use SourceType::{Gateway, IngressClass, ServiceAccount, Unsupported};
        let class = self.decode(at, "ingressClass", &source.ingress_class);
        reject_unknown_fields(at, &source.rest, self.check);
        let field = match (source.kind, source.service_account, source.gateway, class) {
            (Some(ServiceAccount), Some(of), None, None) => {
                return Some(self.named(&format!("{at}.serviceAccount"), false, of, admits));
            }
            (Some(Gateway), None, Some(of), None) => {
                return Some(self.named(&format!("{at}.gateway"), true, of, admits));
            }
            (Some(Unsupported(other)), ..) => {
                self.check.unknown_value(&format!("{at}.type"), &other, SourceType::KNOWN);
                return None;
            }
            (Some(IngressClass), None, None, Some(class)) => {
                return Some(SourceMatch::new(
                    true,
                    Some(String::new()),
                    self.name(&format!("{at}.ingressClass"), class.name),
                ));
            }
            (Some(ServiceAccount), ..) => "serviceAccount",
            (Some(Gateway), ..) => "gateway",
            (Some(IngressClass), ..) => "ingressClass",
            (None, ..) => {
                self.check.refuse(
                    code::REQUIRED,
                    &format!("{at}.type"),
                    "is required: ServiceAccount, Gateway or IngressClass",
                );
                return None;
            }
        };
        self.check.refuse(code::CONFLICT, at, format!("this type requires {field}, and allows no other field"));
        None
    }

    fn named(&mut self, at: &str, is_gateway: bool, of: SourceName, admits: bool) -> SourceMatch {
        let is_everywhere = self.decode(at, "allNamespaces", &of.all_namespaces).unwrap_or(false);
        reject_unknown_fields(at, &of.rest, self.check);
        if let Some(namespace) = &of.namespace {
            let field = format!("{at}.namespace");
            let is_valid = if namespace.is_empty() { is_gateway } else { (pattern::LABEL.test)(namespace) };
            let message =
                format!("{} is no namespace, so it matches nobody; for all, use allNamespaces: true", quote(namespace));
            if is_everywhere {
                self.check.refuse(code::CONFLICT, &field, "is not allowed with allNamespaces");
            } else if !is_valid && admits {
                self.check.warn(code::VALUE, &field, message);
            } else if !is_valid {
                self.check.refuse(code::VALUE, &field, message);
            }
        }
        let own = self.check.object.as_ref().map(|object| object.namespace.to_string()).unwrap_or_default();
        let namespace = (!is_everywhere).then(|| of.namespace.unwrap_or(own));
        SourceMatch::new(is_gateway, namespace, self.name(at, of.name.unwrap_or_default()))
    }

    fn name(&mut self, at: &str, name: String) -> Option<String> {
        let name = Some(name).filter(|name| name != ALL)?;
        self.check.text(&format!("{at}.name"), &name, &pattern::SUBDOMAIN);
        Some(name)
    }

    fn http(&mut self, at: &str, item: HttpAttributes) -> RequestMatch {
        let not_methods = self.decode_list(at, "notMethods", &item.not_methods);
        let not_paths = self.decode_list(at, "notPaths", &item.not_paths);
        let mut http = RequestMatch::default();
        http.hosts = self.hosts(at, "hosts", &item.hosts);
        http.not_hosts = self.hosts(at, "notHosts", &item.not_hosts);
        http.methods = self.each(&format!("{at}.methods"), item.methods, Self::method);
        http.not_methods = self.each(&format!("{at}.notMethods"), not_methods, Self::method);
        http.paths = self.each(&format!("{at}.paths"), item.paths, |this, at, path| this.path(at, path, this.denies));
        http.not_paths = self.each(&format!("{at}.notPaths"), not_paths, |this, at, path| this.path(at, path, true));
        for (name, paths) in [("paths", &http.paths), ("notPaths", &http.not_paths)] {
            let root = paths.iter().position(|path| matches!(path, PathRange::Prefix(prefix) if prefix == "/"));
            if let Some(i) = root.filter(|_| paths.len() > 1 || name == "notPaths") {
                self.check.advise(&format!("{at}.{name}[{i}].value"), "/", Some(pattern::ROOT_PREFIX.to_owned()));
            }
        }
        for (name, field, is_negated) in [("headers", &item.headers, false), ("notHeaders", &item.not_headers, true)] {
            for (i, header) in self.decode_list(at, name, field).into_iter().enumerate() {
                let is_absent = header.present == Some(false);
                let list = if is_absent == is_negated { &mut http.headers } else { &mut http.not_headers };
                list.push(self.header(&format!("{at}.{name}[{i}]"), header));
            }
        }
        self.report_contradictions(at, &http);
        reject_unknown_fields(at, &item.rest, self.check);
        http
    }

    /// Reports conditions that no ordinary request meets together.
    fn report_contradictions(&mut self, at: &str, http: &RequestMatch) {
        for (i, range) in http.paths.iter().enumerate() {
            let (PathRange::Exact(path) | PathRange::Prefix(path)) = range else { continue };
            let mut left_out = RequestMatch::default();
            left_out.paths = http
                .not_paths
                .iter()
                .filter(|it| matches!(it, PathRange::Prefix(_)) || *it == range)
                .cloned()
                .collect();
            if !left_out.paths.is_empty() && left_out.selects(InspectedRequest::new("GET", path, None), false) {
                let advice = "is covered by notPaths, so the rule never matches it; move it to a rule of its own";
                self.check.advise(&format!("{at}.paths[{i}].value"), path, Some(advice.to_owned()));
            }
        }
        let with_value = || http.headers.iter().filter(|it| it.value.is_some());
        if let Some(twice) =
            with_value().find(|one| with_value().any(|it| it.name == one.name && it.value != one.value))
        {
            let advice = "is listed with two values, and a request must match all entries; write a rule for each value";
            self.check.advise(&format!("{at}.headers"), &twice.name, Some(advice.to_owned()));
        }
    }

    fn method(&mut self, at: &str, method: String) -> Option<String> {
        self.check.choice(at, Some(&method), &METHODS.map(|known| (known, ()))).map(|()| method)
    }

    /// Where a path `excludes` requests, a `*` that is meant as a wildcard would let them through.
    fn path(&mut self, at: &str, path: Path, excludes: bool) -> Option<PathRange> {
        reject_unknown_fields(at, &path.rest, self.check);
        let value = path.value.unwrap_or_default();
        let field = format!("{at}.value");
        if let Some(problem) = pattern::path_problem(&value) {
            self.check.refuse(code::VALUE, &field, format!("{} {problem}", quote(&value)));
        } else if excludes && value.contains('*') {
            self.check.refuse(code::VALUE, &field, "has a *, which is no wildcard; a PathPrefix covers all below it");
        } else {
            self.check.advise(&field, &value, misleading::path(&value));
        }
        match path.kind {
            PathType::PathPrefix => Some(PathRange::Prefix(canonical(&value))),
            PathType::Exact => Some(PathRange::Exact(canonical(&value))),
            PathType::Unsupported(other) => {
                self.check.unknown_value(&format!("{at}.type"), &other, PathType::KNOWN);
                None
            }
        }
    }

    fn header(&mut self, at: &str, Header { name, value, present }: Header) -> HeaderCondition {
        if modifiable(&name).is_none() {
            let message =
                format!("{} must be a header's name, and not Host or one that describes the connection", quote(&name));
            self.check.refuse(code::VALUE, &format!("{at}.name"), message);
        }
        if value.is_some() == present.is_some() {
            self.check.refuse(code::CONFLICT, at, "needs either value or present, and not both");
        } else if value.as_deref() == Some(ALL) {
            self.check.refuse(code::VALUE, &format!("{at}.value"), "* is no wildcard; use present: true");
        } else if let Some(value) = &value {
            self.check.advise(&format!("{at}.value"), value, misleading::header_value(value));
        }
        self.check.optional(&format!("{at}.value"), value.as_deref(), &pattern::HEADER_VALUE);
        HeaderCondition::new(name.to_ascii_lowercase(), value.map(|value| value.trim().to_owned()))
    }
}
