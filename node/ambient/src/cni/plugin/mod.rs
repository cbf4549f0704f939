//! One call of the plugin by the container runtime.
//!
//! This module uses only the standard library, because `build.rs` also compiles it into a static program.

mod json;
mod mode;
mod once;
pub(crate) mod request;
pub(crate) mod teardown;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use json::{Json, quote};
pub(crate) use mode::ENROLLMENT_FILE;
use mode::Mode;
use once::Once;
use request::NewPod;

/// The plugin's type in the pod network's configuration, and its file in the runtime's plugin folder.
pub(crate) const NAME: &str = "meshgate-cni";

/// The versions of the CNI specification that the plugin supports. Earlier ones have no chains.
pub(crate) const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];

const HELPER_TIMEOUT: Duration = Duration::from_secs(2);
/// For a strict pod. The helper gives up sooner, and says why.
const STRICT_TIMEOUT: Duration = Duration::from_secs(6);
/// For a pod that is not enrolled.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(100);

// Error codes of the CNI specification.
const INVALID_ENVIRONMENT: u32 = 4;
const UNDECODABLE: u32 = 6;
const TRY_AGAIN_LATER: u32 = 11;

/// The runtime's environment variables `CNI_COMMAND`, `CNI_ARGS`, `CNI_CONTAINERID`, `CNI_NETNS` and `CNI_IFNAME`.
struct Call {
    command: String,
    args: String,
    sandbox: String,
    netns: PathBuf,
    interface: String,
}

impl Call {
    fn argument(&self, key: &str) -> Option<&str> {
        self.args.split(';').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='))
    }

    /// Runs `work`, unless the plugin's other place in the chain has just done so.
    fn once<E>(&self, config: Json<'_>, work: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        // Drop-in files come after the list's plugins, and DEL goes through the chain backward.
        let is_earlier = is_drop_in(config) == (self.command == "DEL");
        let call = [&self.command, &self.sandbox, &self.interface].map(String::as_str);
        match config.get("socket").string().and_then(|socket| Once::new(Path::new(&socket), call, is_earlier)) {
            Some(once) => once.run(work),
            None => work(),
        }
    }

    /// Returns `None` if the call is not for a pod.
    fn pod(&self, config: Json<'_>) -> Option<NewPod<'_>> {
        let assigned = config.get("prevResult").get("ips").items();
        Some(NewPod {
            namespace: self.argument("K8S_POD_NAMESPACE")?,
            name: self.argument("K8S_POD_NAME")?,
            netns: &self.netns,
            uid: self.argument("K8S_POD_UID").filter(|uid| !uid.is_empty()),
            interface: Some(self.interface.as_str()).filter(|name| !name.is_empty()),
            addresses: assigned.filter_map(|ip| ip.get("address").string()?.split('/').next()?.parse().ok()).collect(),
        })
    }
}

/// Serves the call that the environment and standard input describe.
pub fn run() -> ExitCode {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    let text = |name| variable(name).to_string_lossy().into_owned();
    let call = Call {
        command: text("CNI_COMMAND"),
        args: text("CNI_ARGS"),
        sandbox: text("CNI_CONTAINERID"),
        netns: variable("CNI_NETNS").into(),
        interface: text("CNI_IFNAME"),
    };
    // ADD reports an incomplete input, and the other commands can do without it.
    let input =
        if call.command.is_empty() { String::new() } else { io::read_to_string(io::stdin()).unwrap_or_default() };
    let (output, code) = match respond(&call, &input) {
        Ok(output) => (output, ExitCode::SUCCESS),
        Err(error) => (Some(error), ExitCode::FAILURE),
    };
    output.map_or(Ok(()), |output| writeln!(io::stdout(), "{output}")).map_or(ExitCode::FAILURE, |()| code)
}

/// The result or the error to print.
fn respond(call: &Call, input: &str) -> Result<Option<String>, String> {
    let config = Json::object(input);
    let version = config.and_then(|config| config.get("cniVersion").string());
    let version = format!(r#""cniVersion":{}"#, quote(version.as_deref().unwrap_or(VERSIONS[VERSIONS.len() - 1])));
    let error = |code: u32, message: &str| format!(r#"{{{version},"code":{code},"msg":{}}}"#, quote(message));
    match call.command.as_str() {
        "ADD" => {
            let config = config.ok_or_else(|| error(UNDECODABLE, "the configuration is not a JSON object"))?;
            protect(call, config).map_err(|message| error(TRY_AGAIN_LATER, &message))?;
            Ok(Some(match config.get("prevResult") {
                result if !result.is_object() || result.items().next().is_none() => format!("{{{version}}}"),
                result if result.get("cniVersion") == Json::NULL => format!("{{{version},{}", &result.text()[1..]),
                result => result.text().to_owned(),
            }))
        }
        "DEL" => {
            // The namespace may be gone already, and the rules vanish with it. A failure would keep the pod from ending.
            let _ = call.once(config.unwrap_or(Json::NULL), || teardown::wait_for_peer(&call.netns));
            Ok(None)
        }
        // A failed STATUS would make the whole node unready.
        "CHECK" | "GC" | "STATUS" => Ok(None),
        "VERSION" => Ok(Some(format!(r#"{{{version},"supportedVersions":[{}]}}"#, VERSIONS.map(quote).join(",")))),
        other => Err(error(
            INVALID_ENVIRONMENT,
            &format!("CNI_COMMAND is {other:?}, but must be ADD, DEL, CHECK, GC, STATUS or VERSION"),
        )),
    }
}

/// Has the helper set up an enrolled pod. Fails only for a pod that is known to be strict.
fn protect(call: &Call, config: Json<'_>) -> Result<(), String> {
    let [socket, state_dir] = ["socket", "stateDir"].map(|key| config.get(key).string().map(PathBuf::from));
    let (Some(pod), Some(socket), Some(state_dir)) = (call.pod(config), socket, state_dir) else { return Ok(()) };
    if is_drop_in(config) {
        record_call(&socket, &config.get("name").string().unwrap_or_default());
    }
    let NewPod { namespace, name, .. } = pod;
    let let_start = |error: io::Error| {
        let _ = writeln!(io::stderr(), "{NAME}: pod {namespace}/{name} starts without capture: {error}");
        Ok(())
    };
    call.once(config, || match mode::read(&state_dir, namespace, name) {
        Err(error) => let_start(error),
        // The helper notes whose namespace this is, so that it never takes it for that of a deleted pod with the same address.
        Ok(Mode::Off) => pod.prepare(&socket, NOTICE_TIMEOUT).or(Ok(())),
        Ok(Mode::Permissive) => pod.prepare(&socket, HELPER_TIMEOUT).or_else(let_start),
        Ok(Mode::Strict) => pod.prepare(&socket, STRICT_TIMEOUT).map_err(|error| {
            format!("pod {namespace}/{name} is strict, and cannot start until meshgate protects it: {error}")
        }),
    })
}

fn is_drop_in(config: Json<'_>) -> bool {
    config.get("dropIn").text() == "true"
}

/// The file which shows that the runtime has called the plugin from the drop-in file of a network. It is beside the
/// helper's socket, so a reboot, which may bring another runtime, removes it. `None` for an invalid name.
pub(crate) fn call_record(socket: &Path, network: &str) -> Option<PathBuf> {
    let is_valid = network.starts_with(|first: char| first.is_ascii_alphanumeric()) && !network.contains('/');
    is_valid.then(|| socket.with_file_name(format!("drop-in-{network}")))
}

fn record_call(socket: &Path, network: &str) {
    // It exists after the first call. This follows no link.
    let _ = call_record(socket, network).map(File::create_new);
}
