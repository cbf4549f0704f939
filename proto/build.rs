//! Compiles the .proto files without protoc: protox parses, tonic-prost-build generates.

/// The messages that can still get fields. All others are frozen.
const NON_EXHAUSTIVE: &[&str] = &[
    "admin.v1.BackendPath",
    "admin.v1.BackendTraffic",
    "admin.v1.DescribeObjectRequest",
    "admin.v1.DescribeObjectResponse",
    "admin.v1.DetailedTapResponse",
    "admin.v1.DetailedTopResponse",
    "admin.v1.EgressCoverage",
    "admin.v1.EgressRuleRef",
    "admin.v1.ExplainBackendRequest",
    "admin.v1.ExplainBackendResponse",
    "admin.v1.ExplainEgressRequest",
    "admin.v1.ExplainEgressResponse",
    "admin.v1.ExplainUrlResponse",
    "admin.v1.ExplainedDetails",
    "admin.v1.FilteredTapRequest",
    "admin.v1.ListCallersRequest",
    "admin.v1.ListCallersResponse",
    "admin.v1.ListNodesRequest",
    "admin.v1.ListNodesResponse",
    "admin.v1.ListObjectsRequest",
    "admin.v1.ListObjectsResponse",
    "admin.v1.ListPoliciesRequest",
    "admin.v1.ListPoliciesResponse",
    "admin.v1.ListResourcesRequest",
    "admin.v1.ListRouteFailuresRequest",
    "admin.v1.ListRouteFailuresResponse",
    "admin.v1.LogLevel",
    "admin.v1.NodeStatus",
    "admin.v1.ObjectDetail",
    "admin.v1.ObservedCall",
    "admin.v1.OutsideServer",
    "admin.v1.PlaintextCaller",
    "admin.v1.PodCallers",
    "admin.v1.PolicyInfo",
    "admin.v1.ReadClockRequest",
    "admin.v1.ReadClockResponse",
    "admin.v1.RewrittenRequest",
    "admin.v1.RouteFailure",
    "admin.v1.SampleTunnelsRequest",
    "admin.v1.SetLogLevelRequest",
    "admin.v1.SetLogLevelResponse",
    "admin.v1.TapEventDetails",
    "admin.v1.TrafficOutcomes",
    "admin.v1.WatchCallsRequest",
    "admin.v1.WatchCallsResponse",
    "observe.v1.DetailedWatchRequest",
    "observe.v1.DetailedWatchResponse",
    "replication.v1.FollowRequest",
    "replication.v1.FollowResponse",
    "replication.v1.PackedDelta",
    "replication.v1.Redirect",
    "replication.v1.SealedAck",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/envoy/ext_authz.proto",
        "proto/meshgate/admin.proto",
        "proto/meshgate/egress.proto",
        "proto/meshgate/inspect.proto",
        "proto/meshgate/join.proto",
        "proto/meshgate/objects.proto",
        "proto/meshgate/observe.proto",
        "proto/meshgate/operate.proto",
        "proto/meshgate/replication.proto",
        "proto/meshgate/snapshot.proto",
        "proto/meshgate/tunnel.proto",
    ];
    for file in files {
        println!("cargo::rerun-if-changed={file}");
    }
    let descriptors = protox::compile(files, ["proto"])?;
    // The dashboard sends admin messages to its page as JSON.
    let json = "#[derive(serde::Serialize)] #[serde(rename_all = \"camelCase\")]";
    let mut builder = tonic_prost_build::configure().bytes(".").message_attribute(".meshgate.admin.v1", json);
    for message in NON_EXHAUSTIVE {
        builder = builder.message_attribute(format!(".meshgate.{message}"), "#[non_exhaustive]");
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
