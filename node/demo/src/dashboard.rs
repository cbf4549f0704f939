//! Connects the dashboard to the first of the demo's peers that responds.

use meshgate_dashboard::Connector;
use tonic::transport::Channel;

use crate::admin::Admin;

/// The peers, in the order in which they are tried.
pub(crate) struct Peers<'a>(pub &'a [Admin]);

impl Peers<'_> {
    async fn first(&self, connect: impl AsyncFn(&Admin) -> anyhow::Result<Channel>) -> Result<Channel, String> {
        let mut problems = Vec::new();
        for admin in self.0 {
            match connect(admin).await {
                Ok(channel) => return Ok(channel),
                Err(error) => problems.push(format!("{error:#}")),
            }
        }
        Err(problems.join("; "))
    }
}

impl Connector for Peers<'_> {
    async fn channel(&self) -> Result<Channel, String> {
        self.first(async |admin: &Admin| admin.channel().await).await
    }

    async fn socket_channel(&self) -> Result<Channel, String> {
        self.first(async |admin: &Admin| admin.socket_channel().await).await
    }
}
