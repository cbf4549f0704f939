//! Checks that the nodes have what meshgate needs: socket buffers, and for the ambient mesh a kernel and the CNI plugin.

use meshgate_proto::admin::{ListNodesRequest, ListNodesResponse, NodeStatus};

use super::peer::{Peer, with_deadline};
use super::report::{self, Check, Status, Topic};
use crate::human;
use crate::output::PluginState;

const TOPICS: [Topic; 3] = [report::SOCKET_BUFFERS, report::KERNEL, report::CNI_PLUGIN];

pub(super) async fn read(peer: &Peer) -> Result<ListNodesResponse, String> {
    let mut response = peer.ask(peer.nodes().list_nodes(with_deadline(ListNodesRequest::default()))).await?;
    peer.retain_expected(&mut response.missing);
    Ok(response)
}

pub(super) fn check(response: &Result<ListNodesResponse, String>) -> Vec<Check> {
    let response = match response {
        Ok(response) => response,
        Err(error) => return TOPICS.map(|topic| Check::new(topic).unreadable(error)).into(),
    };
    let is_ambient = response.nodes.iter().any(|node| PluginState::of(node).is_some());
    let mut checks = vec![socket_buffers(response).without(&response.missing)];
    if is_ambient {
        checks.extend([kernel(&response.nodes), plugin(&response.nodes)].map(|check| check.without(&response.missing)));
    } else {
        checks.extend(report::skip_all(&[report::KERNEL, report::CNI_PLUGIN], "no gateway reports the ambient mesh"));
    }
    checks
}

/// A line for each node about which `describe` has something to say.
fn lines(nodes: &[NodeStatus], describe: impl Fn(&NodeStatus) -> Option<String>) -> Vec<String> {
    nodes.iter().filter_map(|node| Some(format!("{}: {}", node.node, describe(node)?))).collect()
}

fn with_plugin(nodes: &[NodeStatus], state: PluginState) -> Vec<String> {
    lines(nodes, |node| (PluginState::of(node) == Some(state)).then(|| node.plugin_detail.clone()))
}

fn count(lines: &[String]) -> String {
    human::count(lines.len(), "node")
}

fn socket_buffers(response: &ListNodesResponse) -> Check {
    let small = lines(&response.nodes, |node| {
        let (granted, wanted) = (node.socket_buffer >> 10, node.wanted_socket_buffer >> 10);
        (granted < wanted).then(|| format!("{granted} of {wanted} KiB"))
    });
    Check::new(report::SOCKET_BUFFERS).passes("the kernels grant the socket buffers that the tunnel asks for").problem(
        Status::Warning,
        format!("UDP socket buffers are small on {}", count(&small)),
        small,
        "The tunnel loses packets in bursts, which slows large transfers. Set the sysctls net.core.rmem_max and \
         net.core.wmem_max to 4194304 and restart the gateways, or set the chart's gateway.raiseSocketBuffers.",
    )
}

fn kernel(nodes: &[NodeStatus]) -> Check {
    let text = |text: &String| (!text.is_empty()).then(|| text.clone());
    let unable = lines(nodes, |node| text(&node.kernel_problem));
    let limited = lines(nodes, |node| text(&node.kernel_limitation));
    let untried = with_plugin(nodes, PluginState::Unknown);
    Check::new(report::KERNEL)
        .passes("the kernels have what the ambient mesh needs")
        .problem(
            Status::Failed,
            format!("no pod can be captured on {}", count(&unable)),
            unable,
            "Strict pods do not start there. Load the missing kernel modules and restart the helper, or use a node \
             image that has them.",
        )
        .problem(
            Status::Warning,
            format!("capture is limited on {}", count(&limited)),
            limited,
            "Load the missing kernel modules and restart the helper, or use a node image that has them.",
        )
        .problem(
            Status::Warning,
            format!("the kernel is unknown on {}", count(&untried)),
            untried,
            "Start or upgrade the helper there.",
        )
}

fn plugin(nodes: &[NodeStatus]) -> Check {
    let missing = with_plugin(nodes, PluginState::Missing);
    let disabled = with_plugin(nodes, PluginState::Disabled);
    let chained = with_plugin(nodes, PluginState::Chained);
    let unknown = with_plugin(nodes, PluginState::Unknown);
    Check::new(report::CNI_PLUGIN)
        .passes("the CNI plugin protects new pods, also after a reboot")
        .problem(
            Status::Failed,
            format!("new pods start unprotected on {}", count(&missing)),
            missing,
            "A network that is a single plugin cannot call it. Check ambient.cni.confDir and ambient.cni.binDir. \
             If the pod network restores its file, set Cilium's \
             cni.exclusive to false, or use containerd 2.2 or later; this check then passes once a pod has started there.",
        )
        .problem(
            Status::Warning,
            format!("the CNI plugin is turned off on {}", count(&disabled)),
            disabled,
            "Strict pods start unprotected until their gateway knows them. Set ambient.cni.enabled.",
        )
        .problem(
            Status::Warning,
            format!("the CNI plugin may be missing right after a reboot on {}", count(&chained)),
            chained,
            "If that file is rewritten or lost at boot, strict pods that start before the helper are unprotected. With \
             containerd 2.2 or later and the CNI folder on a disk, this check passes once a pod has started there.",
        )
        .problem(
            Status::Warning,
            format!("the CNI plugin's state is unknown on {}", count(&unknown)),
            unknown,
            "Start or upgrade the helper there.",
        )
}
