//! Enrollment in the ambient mesh, as the leader has worked it out for pods and namespaces.

use std::fmt;

use super::Transport;

/// How a pod takes part in the ambient mesh. A stricter mode is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MeshMode {
    /// Not enrolled.
    #[default]
    Off,
    /// Its traffic uses the mesh, and it also accepts plaintext.
    Permissive,
    /// It accepts only traffic from the mesh, apart from probes and its plain ports.
    Strict,
}

impl MeshMode {
    /// The label of pods and namespaces that selects a mode.
    pub const LABEL: &str = "meshgate.dev/mesh";

    /// The value of the label.
    pub fn name(self) -> &'static str {
        match self {
            MeshMode::Off => "off",
            MeshMode::Permissive => "permissive",
            MeshMode::Strict => "strict",
        }
    }

    /// The mode with this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        [MeshMode::Off, MeshMode::Permissive, MeshMode::Strict].into_iter().find(|mode| mode.name() == name)
    }

    /// Whether a pod in this mode is enrolled.
    pub fn is_enrolled(self) -> bool {
        self != MeshMode::Off
    }
}

impl fmt::Display for MeshMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The effective enrollment of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodMesh {
    /// Its mode, from its own label or else from its namespace's.
    pub mode: MeshMode,
    /// The inbound ports on which a strict pod accepts plaintext from anywhere.
    pub plain_ports: Vec<(Transport, u16)>,
    /// The TCP ports of its probes and lifecycle hooks, to which its node connects.
    pub probe_ports: Vec<u16>,
    /// Why the pod is not enrolled although a label asks for it. If set, `mode` is [`MeshMode::Off`].
    pub refused: Option<String>,
}

/// What a node must know about a namespace to set up a new pod before the pod's address is published.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceMesh {
    /// The mode of pods that have no label of their own.
    pub mode: MeshMode,
    /// The pods without an address yet whose mode differs from `mode`, sorted by name.
    pub starting: Vec<(String, MeshMode)>,
}

impl NamespaceMesh {
    /// The mode of a pod that is starting.
    pub fn mode_of(&self, pod: &str) -> MeshMode {
        self.starting.iter().find(|(name, _)| name == pod).map_or(self.mode, |(_, mode)| *mode)
    }
}

/// Whether a pod's namespace has a policy that only the pod network enforces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ForeignPolicy {
    /// It has none.
    #[default]
    Absent,
    /// The leader cannot list them.
    Unknown,
    /// It has one.
    Present,
}
