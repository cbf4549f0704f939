//! `meshgate cni`: one call of the plugin by the container runtime.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use meshgate_core::snapshot::MeshMode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{NAME, VERSIONS, teardown};
use crate::enrollment::Enrollment;
use crate::prepare::Prepare;
use crate::protocol::CniDetails;

const HELPER_TIMEOUT: Duration = Duration::from_secs(2);
/// For a strict pod. The helper gives up sooner, and says why.
const STRICT_TIMEOUT: Duration = Duration::from_secs(6);
/// For a pod that is not enrolled.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(100);

// Error codes of the CNI specification.
const INVALID_ENVIRONMENT: u32 = 4;
const UNDECODABLE: u32 = 6;
const TRY_AGAIN_LATER: u32 = 11;

/// The plugin's entry in the configuration, with the fields that the runtime adds to it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    cni_version: Option<String>,
    prev_result: Option<Map<String, Value>>,
    socket: Option<PathBuf>,
    state_dir: Option<PathBuf>,
}

/// The runtime's environment variables `CNI_COMMAND`, `CNI_ARGS` and `CNI_NETNS`.
struct Call {
    command: String,
    args: String,
    netns: PathBuf,
}

impl Call {
    fn argument(&self, key: &str) -> Option<&str> {
        self.args.split(';').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
    }

    fn details(&self, interface: String, input: &[u8]) -> CniDetails {
        let config: Value = serde_json::from_slice(input).unwrap_or_default();
        let assigned = config["prevResult"]["ips"].as_array().into_iter().flatten();
        CniDetails {
            uid: self.argument("K8S_POD_UID").filter(|uid| !uid.is_empty()).map(str::to_owned),
            interface: Some(interface).filter(|name| !name.is_empty()),
            addresses: assigned.filter_map(|ip| ip["address"].as_str()?.split('/').next()?.parse().ok()).collect(),
        }
    }
}

/// Serves the call that the environment and standard input describe.
pub fn run() -> ExitCode {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    let text = |name| variable(name).to_string_lossy().into_owned();
    let call = Call { command: text("CNI_COMMAND"), args: text("CNI_ARGS"), netns: variable("CNI_NETNS").into() };
    let mut input = Vec::new();
    if !call.command.is_empty() {
        // Only ADD needs the input, and it reports an incomplete one.
        let _ = io::stdin().read_to_end(&mut input);
    }
    let details = call.details(text("CNI_IFNAME"), &input);
    let send = |prepare: &Prepare, socket: &Path, timeout| prepare.send_with(details, socket, timeout);
    let (output, code) = match respond(&call, &input, send) {
        Ok(output) => (output, ExitCode::SUCCESS),
        Err(error) => (Some(error), ExitCode::FAILURE),
    };
    output.map_or(Ok(()), |output| writeln!(io::stdout(), "{output}")).map_or(ExitCode::FAILURE, |()| code)
}

/// The result or the error to print. `send` passes a request to the helper's socket.
fn respond(
    call: &Call,
    input: &[u8],
    send: impl FnOnce(&Prepare, &Path, Duration) -> io::Result<()>,
) -> Result<Option<Value>, Value> {
    let config = serde_json::from_slice::<Config>(input);
    let version = config.as_ref().ok().and_then(|config| config.cni_version.clone());
    let version = version.unwrap_or_else(|| VERSIONS[VERSIONS.len() - 1].to_owned());
    let error = |code: u32, message: String| json!({"cniVersion": version, "code": code, "msg": message});
    match call.command.as_str() {
        "ADD" => {
            let config = config.map_err(|cause| error(UNDECODABLE, format!("invalid configuration: {cause}")))?;
            protect(call, &config, send).map_err(|message| error(TRY_AGAIN_LATER, message))?;
            let mut result = config.prev_result.unwrap_or_default();
            result.entry("cniVersion").or_insert(json!(version));
            Ok(Some(Value::Object(result)))
        }
        "DEL" => {
            // The namespace may be gone already, and the rules vanish with it. A failure would keep the pod from ending.
            let _ = teardown::wait_for_peer(&call.netns);
            Ok(None)
        }
        // A failed STATUS would make the whole node unready.
        "CHECK" | "GC" | "STATUS" => Ok(None),
        "VERSION" => Ok(Some(json!({"cniVersion": version, "supportedVersions": VERSIONS}))),
        other => Err(error(
            INVALID_ENVIRONMENT,
            format!("CNI_COMMAND is {other:?}, but must be ADD, DEL, CHECK, GC, STATUS or VERSION"),
        )),
    }
}

/// Has the helper set up an enrolled pod. Fails only for a pod that is known to be strict.
fn protect(
    call: &Call,
    config: &Config,
    send: impl FnOnce(&Prepare, &Path, Duration) -> io::Result<()>,
) -> Result<(), String> {
    let (Some(namespace), Some(name), Some(socket), Some(state_dir)) =
        (call.argument("K8S_POD_NAMESPACE"), call.argument("K8S_POD_NAME"), &config.socket, &config.state_dir)
    else {
        return Ok(());
    };
    let let_start = |error: io::Error| {
        let _ = writeln!(io::stderr(), "{NAME}: pod {namespace}/{name} starts without capture: {error}");
        Ok(())
    };
    let mode = match Enrollment::read(state_dir) {
        Ok(enrollment) => enrollment.mode(namespace, name),
        Err(error) => return let_start(error),
    };
    let prepare = Prepare { namespace: namespace.to_owned(), name: name.to_owned(), netns: call.netns.clone() };
    match mode {
        // The helper notes whose namespace this is, so that it never takes it for that of a deleted pod with the same address.
        MeshMode::Off => send(&prepare, socket, NOTICE_TIMEOUT).or(Ok(())),
        MeshMode::Permissive => send(&prepare, socket, HELPER_TIMEOUT).or_else(let_start),
        MeshMode::Strict => send(&prepare, socket, STRICT_TIMEOUT).map_err(|error| {
            format!("pod {namespace}/{name} is strict, and cannot start until meshgate protects it: {error}")
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::protocol::{Mode, NamespaceModes, State};

    /// A state folder in which the namespaces `strict` and `permissive` have those modes.
    fn state() -> tempfile::TempDir {
        let namespace = |name: &str, mode| (name.to_owned(), NamespaceModes { mode, starting: [].into() });
        let namespaces = [namespace("strict", Mode::Strict), namespace("permissive", Mode::Permissive)].into();
        let folder = tempfile::tempdir().unwrap();
        Enrollment(Arc::new(State { namespaces, ..State::default() })).write(folder.path()).unwrap();
        folder
    }

    fn previous(version: &str) -> Value {
        json!({"cniVersion": version, "ips": [{"address": "10.1.0.7/24", "interface": 0}], "unknown": {"a": [1]}})
    }

    fn input(state: &Path, version: &str) -> Vec<u8> {
        let socket = state.join("helper.sock");
        let config =
            json!({"cniVersion": version, "prevResult": previous(version), "socket": socket, "stateDir": state});
        config.to_string().into_bytes()
    }

    fn call(command: &str, namespace: &str) -> Call {
        let args = format!("IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME=cart;K8S_POD_UID=1");
        Call { command: command.to_owned(), args, netns: "/proc/self/ns/net".into() }
    }

    fn not_asked(_: &Prepare, _: &Path, _: Duration) -> io::Result<()> {
        panic!("the helper was asked")
    }

    #[test]
    fn the_helper_gets_the_uid_and_the_assigned_addresses() {
        let details = call("ADD", "strict").details(String::new(), &input(Path::new("state"), "1.0.0"));
        assert_eq!(
            details,
            CniDetails { uid: Some("1".into()), interface: None, addresses: vec![[10, 1, 0, 7].into()] }
        );
    }

    #[test]
    fn an_enrolled_pod_is_prepared_and_gets_the_previous_result() {
        let state = state();
        for (version, namespace) in VERSIONS.into_iter().zip(["strict", "permissive"].into_iter().cycle()) {
            let mut asked = None;
            let response = respond(&call("ADD", namespace), &input(state.path(), version), |prepare, socket, _| {
                asked = Some((format!("{}/{}", prepare.namespace, prepare.name), socket.to_owned()));
                Ok(())
            });
            assert_eq!(response, Ok(Some(previous(version))));
            assert_eq!(asked, Some((format!("{namespace}/cart"), state.path().join("helper.sock"))));
        }
    }

    #[test]
    fn without_a_helper_only_a_strict_pod_is_blocked() {
        let state = state();
        let input = input(state.path(), "1.0.0");
        let add = |namespace| respond(&call("ADD", namespace), &input, Prepare::send);
        assert_eq!(add("permissive"), Ok(Some(previous("1.0.0"))));
        assert_eq!(add("other"), Ok(Some(previous("1.0.0"))));
        let error = add("strict").unwrap_err();
        assert_eq!(error["code"], TRY_AGAIN_LATER);
        assert!(error["msg"].as_str().unwrap().contains("strict/cart"), "{error}");
    }

    #[test]
    fn a_pod_of_unknown_mode_starts() {
        let state = state();
        let input = input(state.path(), "0.3.1");
        let no_pod = Call { args: String::new(), ..call("ADD", "strict") };
        assert_eq!(respond(&no_pod, &input, not_asked), Ok(Some(previous("0.3.1"))));
        std::fs::write(state.path().join("enrollment.json"), "{").unwrap();
        assert_eq!(respond(&call("ADD", "strict"), &input, not_asked), Ok(Some(previous("0.3.1"))));
    }

    #[test]
    fn the_other_commands_succeed_with_any_input() {
        for command in ["DEL", "CHECK", "GC", "STATUS"] {
            assert_eq!(respond(&call(command, "strict"), b"{", not_asked), Ok(None));
        }
        let versions = respond(&call("VERSION", ""), br#"{"cniVersion": "0.4.0"}"#, not_asked);
        assert_eq!(versions, Ok(Some(json!({"cniVersion": "0.4.0", "supportedVersions": VERSIONS}))));
    }

    #[test]
    fn a_malformed_call_gets_the_error_code_of_the_specification() {
        assert_eq!(respond(&call("ADD", ""), b"{", not_asked).unwrap_err()["code"], UNDECODABLE);
        assert_eq!(respond(&call("", ""), b"{}", not_asked).unwrap_err()["code"], INVALID_ENVIRONMENT);
    }
}
