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
    tonic_prost_build::configure().bytes(".").message_attribute(".meshgate.admin.v1", json).compile_fds(descriptors)?;
    Ok(())
}
