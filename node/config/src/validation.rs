//! Checks the values of a configuration, and how its keys fit together.

use anyhow::{Context, anyhow, bail, ensure};

use crate::{AccessLogOutput, Config, Kubernetes, Listen, MAX_NODE_NAME, Role, Traces, paths};

impl Config {
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            !self.node.is_empty() && self.node.len() <= MAX_NODE_NAME,
            "node: must have 1 to {MAX_NODE_NAME} characters, has {}",
            self.node.len()
        );
        if let Some(bad) =
            self.node.chars().find(|c| !(c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(*c)))
        {
            bail!("node: {bad:?} is not allowed; use lowercase letters, digits, '-' and '.'");
        }
        match (&self.source, &self.kubernetes) {
            (Some(_), None) => {
                let number =
                    self.number.context("number: required with `source`; use 1 to 254, different on each node")?;
                ensure!((1..=254).contains(&number), "number: must be 1 to 254, is {number}");
                ensure!(self.address.is_none(), "address: not allowed with `source`; set `number` or `listen.address`");
                ensure!(self.extra_addresses.is_empty(), "extraAddresses: not allowed with `source`");
                self.listen.as_ref().map_or(Ok(()), Listen::check)?;
            }
            (None, Some(kubernetes)) => {
                ensure!(self.number.is_none(), "number: not allowed with `kubernetes`; set `address` instead");
                ensure!(self.listen.is_none(), "listen: not allowed with `kubernetes`; see `gatewayAddresses`");
                let address = self.address.context("address: required with `kubernetes`; use the node's address")?;
                ensure!(!address.is_unspecified(), "address: other peers cannot reach {address}");
                for (i, more) in self.more_addresses.iter().enumerate() {
                    let other = !more.is_unspecified() && *more != address;
                    ensure!(other, "moreAddresses[{i}]: {more} repeats `address` or is not reachable");
                }
                for (i, extra) in self.extra_addresses.iter().enumerate() {
                    let single = !extra.is_unspecified() && !extra.is_multicast();
                    ensure!(single, "extraAddresses[{i}]: {extra} is not the address of one host");
                }
                kubernetes.check()?;
            }
            (Some(_), Some(_)) => bail!("source: set either `source` or `kubernetes`, not both"),
            (None, None) => bail!("source: required unless `kubernetes` is set"),
        }
        // The largest head must fit into one frame of the tunnel.
        let bytes = self.max_header_bytes;
        ensure!((1024..=131_072).contains(&bytes), "maxHeaderBytes: must be from 1024 to 131072, is {bytes}");
        if let Some(bytes) = self.memory_limit_bytes {
            ensure!(bytes == 0 || bytes >= 16 << 20, "memoryLimitBytes: must be 0 or at least 16777216, is {bytes}");
        }
        self.check_paths()?;
        self.trusted_proxies()?;
        self.proxy_protocol_from()?;
        if let Some(capture) = &self.capture {
            capture.check()?;
            ensure!(self.has(Role::Gateway), "capture: requires the role gateway");
        }
        if let Some(ambient) = &self.ambient {
            ambient.check()?;
            ensure!(
                self.has(Role::Gateway),
                "ambient: requires the role gateway; reconcilers have `kubernetes.ambient`"
            );
        }
        self.traces.as_ref().map_or(Ok(()), Traces::check)?;
        ensure!(!self.roles.is_empty(), "roles: must contain gateway, reconciler or both");
        Ok(())
    }

    fn check_paths(&self) -> anyhow::Result<()> {
        AccessLogOutput::parse(&self.access_log)?;
        let kubeconfig = self.kubernetes.as_ref().and_then(|kubernetes| kubernetes.kubeconfig.as_ref());
        let optional = [("source", self.source.as_ref()), ("kubernetes.kubeconfig", kubeconfig)];
        let optional = optional.into_iter().filter_map(|(key, path)| Some((key, path?)));
        let mut all = [("run", &self.run), ("state", &self.state)].into_iter().chain(optional);
        all.try_for_each(|(key, path)| paths::check(key, path))
    }
}

impl Kubernetes {
    fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.namespace.is_empty(), "kubernetes.namespace: must not be empty");
        self.gateway_addresses.mode().map_err(|error| anyhow!("kubernetes.gatewayAddresses.{error}"))?;
        self.publish.check().map_err(|error| anyhow!("kubernetes.publish.{error}"))?;
        self.lease.check().map_err(|error| anyhow!("kubernetes.lease.{error}"))
    }
}
