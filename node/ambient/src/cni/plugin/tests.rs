//! Tests of the plugin against the helper's own types.

use std::os::unix::net::UnixListener;
use std::sync::Arc;

use meshgate_core::snapshot::MeshMode;
use serde_json::{Value, json};

use super::*;
use crate::enrollment::Enrollment;
use crate::frame::{FrameReader, FrameWriter};
use crate::network::PodRules;
use crate::protocol::{self, CniDetails, DesiredPod, NamespaceModes, Request, Response, State};

const NAMESPACES: [&str; 3] = ["strict", "permissive", "other"];

/// A state folder in which the namespaces `strict` and `permissive` have those modes, and some of their pods others.
fn state() -> tempfile::TempDir {
    use protocol::Mode::{Off, Permissive, Strict};
    let starting = [("new-off", Off), ("new-permissive", Permissive), ("new-strict", Strict)];
    let modes = |mode| NamespaceModes {
        mode,
        starting: starting.map(|(pod, mode)| (pod.to_owned(), mode)).into(),
        egress: None,
    };
    let namespaces = [("strict".to_owned(), modes(Strict)), ("permissive".to_owned(), modes(Permissive))].into();
    let mut state = State { namespaces, ..State::default() };
    for (name, strict) in [("old-off", None), ("old-permissive", Some(false)), ("old-strict", Some(true))] {
        let rules = strict.map(|strict| PodRules { strict, ..PodRules::default() });
        let pod = DesiredPod { rules, ..DesiredPod::default() };
        state.pods.extend(NAMESPACES.map(|namespace| (format!("{namespace}/{name}"), pod.clone())));
    }
    let folder = tempfile::tempdir().unwrap();
    Enrollment(Arc::new(state)).write(folder.path()).unwrap();
    folder
}

fn previous(version: &str) -> Value {
    json!({"cniVersion": version, "ips": [{"address": "10.1.0.7/24", "interface": 0}], "unknown": {"a": [1]}})
}

fn config(state: &Path, version: &str) -> Value {
    let socket = state.join("helper.sock");
    json!({"cniVersion": version, "name": "pods", "prevResult": previous(version), "socket": socket, "stateDir": state})
}

fn call(command: &str, namespace: &str) -> Call {
    let args = format!("IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME=cart;K8S_POD_UID=1");
    let sandbox = namespace.to_owned();
    Call { command: command.to_owned(), args, sandbox, netns: "/dev/null".into(), interface: "eth0".to_owned() }
}

fn output(call: &Call, input: impl ToString) -> Result<Option<Value>, Value> {
    let parse = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    respond(call, &input.to_string()).map(|output| output.map(parse)).map_err(parse)
}

/// Serves one request as the helper, and returns it with the plugin's output.
fn with_helper(namespace: &str, version: &str, problem: Option<&str>) -> (Request, Result<Option<Value>, Value>) {
    let state = state();
    let listener = UnixListener::bind(state.path().join("helper.sock")).unwrap();
    std::thread::scope(|scope| {
        let plugin = scope.spawn(|| output(&call("ADD", namespace), config(state.path(), version)));
        let stream = listener.accept().unwrap().0;
        let request = FrameReader::default().read(&stream).unwrap().parse().unwrap();
        let done = Response::Done { id: 0, problem: problem.map(str::to_owned) };
        FrameWriter::new(&done, &[]).unwrap().write(&stream).unwrap();
        (request, plugin.join().unwrap())
    })
}

#[test]
fn the_plugin_and_the_helper_read_the_same_modes() {
    let state = state();
    let enrollment = Enrollment::read(state.path()).unwrap();
    for namespace in NAMESPACES {
        for name in ["cart", "new-off", "new-permissive", "new-strict", "old-off", "old-permissive", "old-strict"] {
            let expected = match enrollment.mode(namespace, name) {
                MeshMode::Off => Mode::Off,
                MeshMode::Permissive => Mode::Permissive,
                MeshMode::Strict => Mode::Strict,
            };
            assert_eq!(mode::read(state.path(), namespace, name).unwrap(), expected, "{namespace}/{name}");
        }
    }
}

#[test]
fn an_enrolled_pod_is_prepared_and_gets_the_previous_result() {
    for (version, wanted) in VERSIONS.into_iter().zip(["strict", "permissive"].into_iter().cycle()) {
        let (request, output) = with_helper(wanted, version, None);
        assert_eq!(output, Ok(Some(previous(version))));
        let Request::Prepare { namespace, name, details, .. } = request else { panic!("{request:?}") };
        assert_eq!([namespace, name], [wanted, "cart"]);
        let addresses = vec![[10, 1, 0, 7].into()];
        assert_eq!(details, CniDetails { uid: Some("1".into()), interface: Some("eth0".into()), addresses });
    }
}

#[test]
fn the_helpers_problem_blocks_a_strict_pod() {
    let error = with_helper("strict", "1.0.0", Some("no \"nft\"")).1.unwrap_err();
    assert!(error["msg"].as_str().unwrap().ends_with("no \"nft\""), "{error}");
}

#[test]
fn without_a_helper_only_a_strict_pod_is_blocked() {
    let state = state();
    let add = |namespace| output(&call("ADD", namespace), config(state.path(), "1.0.0"));
    assert_eq!(add("permissive"), Ok(Some(previous("1.0.0"))));
    assert_eq!(add("other"), Ok(Some(previous("1.0.0"))));
    let error = add("strict").unwrap_err();
    assert_eq!(error["code"], TRY_AGAIN_LATER);
    assert!(error["msg"].as_str().unwrap().contains("strict/cart"), "{error}");
}

#[test]
fn a_pod_of_unknown_mode_starts() {
    let state = state();
    let add = |call| output(&call, config(state.path(), "0.3.1"));
    assert_eq!(add(Call { args: String::new(), ..call("ADD", "strict") }), Ok(Some(previous("0.3.1"))));
    std::fs::write(state.path().join(ENROLLMENT_FILE), "{").unwrap();
    assert_eq!(add(call("ADD", "strict")), Ok(Some(previous("0.3.1"))));
    std::fs::remove_file(state.path().join(ENROLLMENT_FILE)).unwrap();
    assert_eq!(add(call("ADD", "strict")), Ok(Some(previous("0.3.1"))));
}

#[test]
fn a_result_always_has_a_version() {
    for (previous, result) in [
        (Value::Null, json!({"cniVersion": "0.4.0"})),
        (json!({}), json!({"cniVersion": "0.4.0"})),
        (json!({"ips": []}), json!({"cniVersion": "0.4.0", "ips": []})),
    ] {
        assert_eq!(output(&call("ADD", ""), json!({"cniVersion": "0.4.0", "prevResult": previous})), Ok(Some(result)));
    }
}

#[test]
fn only_a_call_from_the_drop_in_file_is_recorded() {
    let state = state();
    let mut config = config(state.path(), "1.0.0");
    let record = call_record(&state.path().join("helper.sock"), "pods").unwrap();
    for is_drop_in in [false, true] {
        config["dropIn"] = is_drop_in.into();
        output(&call("ADD", "other"), &config).unwrap();
        assert_eq!(record.exists(), is_drop_in);
    }
}

#[test]
fn of_the_entry_and_the_drop_in_only_the_first_that_succeeds_works() {
    let state = state();
    let works = |command, is_drop_in: bool, result: Result<(), ()>| {
        let config = json!({"socket": state.path().join("helper.sock"), "dropIn": is_drop_in}).to_string();
        let mut has_worked = false;
        let _ = call(command, "strict").once(Json::object(&config).unwrap(), || {
            has_worked = true;
            result
        });
        has_worked
    };
    for (command, earlier) in [("ADD", false), ("DEL", true)] {
        let calls = [earlier, earlier, !earlier, !earlier].map(|is_drop_in| works(command, is_drop_in, Ok(())));
        assert_eq!(calls, [true, true, false, true], "{command}");
        assert!(works(command, earlier, Ok(())) && works(command, earlier, Err(())));
        assert!(works(command, !earlier, Ok(())), "{command} after a failure");
    }
}

#[test]
fn the_other_commands_succeed_with_any_input() {
    for command in ["DEL", "CHECK", "GC", "STATUS"] {
        assert_eq!(output(&call(command, "strict"), "{"), Ok(None));
    }
    let versions = output(&call("VERSION", ""), r#"{"cniVersion": "0.4.0"}"#);
    assert_eq!(versions, Ok(Some(json!({"cniVersion": "0.4.0", "supportedVersions": VERSIONS}))));
}

#[test]
fn a_malformed_call_gets_the_error_code_of_the_specification() {
    assert_eq!(output(&call("ADD", ""), "{").unwrap_err()["code"], UNDECODABLE);
    assert_eq!(output(&call("", ""), "{}").unwrap_err()["code"], INVALID_ENVIRONMENT);
}
