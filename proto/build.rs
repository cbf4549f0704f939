//! Compiles the .proto files without protoc: protox parses, tonic-prost-build generates.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "proto/envoy/ext_authz.proto",
        "proto/meshgate/admin.proto",
        "proto/meshgate/inspect.proto",
        "proto/meshgate/join.proto",
        "proto/meshgate/observe.proto",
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
    let of_backends = ["ExplainBackendRequest", "ExplainBackendResponse", "BackendPath"];
    for message in
        of_backends.into_iter().chain(["ListNodesRequest", "ListNodesResponse", "NodeStatus", "ListResourcesRequest"])
    {
        builder = builder.message_attribute(format!(".meshgate.admin.v1.{message}"), "#[non_exhaustive]");
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
