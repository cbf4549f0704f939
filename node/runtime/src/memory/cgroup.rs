//! Finds the process's memory cgroup, of version 1 or 2, and reads its limit and use.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// Version 1 reports the absence of a limit as a number above this.
const UNLIMITED: u64 = 1 << 62;

/// The names that differ between the versions.
#[derive(Debug)]
struct Version {
    /// The file with the limit.
    limit: &'static str,
    /// The file with all charged memory. In version 2, that includes socket buffers.
    charged: &'static str,
    /// The file with the socket buffers, if they are apart. It has 0 unless they have been given a limit of their own.
    sockets: Option<&'static str>,
    /// The keys in `memory.stat` of what the kernel reclaims before it kills a process. Files on tmpfs are in none.
    reclaimable: &'static [&'static str],
}

const V1: Version = Version {
    limit: "memory.limit_in_bytes",
    charged: "memory.usage_in_bytes",
    sockets: Some("memory.kmem.tcp.usage_in_bytes"),
    reclaimable: &["total_active_file", "total_inactive_file"],
};

const V2: Version = Version {
    limit: "memory.max",
    charged: "memory.current",
    sockets: None,
    reclaimable: &["active_file", "inactive_file", "slab_reclaimable"],
};

/// A memory cgroup.
#[derive(Debug)]
pub(super) struct Cgroup {
    version: &'static Version,
    /// Where the hierarchy is mounted. A container sees nothing above it.
    mount: PathBuf,
    folder: PathBuf,
}

impl Cgroup {
    /// The cgroup of this process.
    pub(super) fn own() -> Option<Cgroup> {
        Cgroup::find(&read_to_string("/proc/self/cgroup").ok()?, &read_to_string("/proc/self/mountinfo").ok()?)
    }

    /// On a machine with both versions, the memory controller belongs to version 1 if that lists it.
    fn find(memberships: &str, mounts: &str) -> Option<Cgroup> {
        let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
        let entries = || memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let (version, file_system, path) = match entries().find(|(controllers, _)| has_memory(controllers)) {
            Some((_, path)) => (&V1, "cgroup", path),
            None => (&V2, "cgroup2", entries().find(|(controllers, _)| controllers.is_empty())?.1),
        };
        mounts.lines().find_map(|line| {
            let (place, kind) = line.split_once(" - ")?;
            let (mut place, mut kind) = (place.split(' ').skip(3), kind.split(' '));
            let (root, mount) = (place.next()?, PathBuf::from(place.next()?));
            let fits = kind.next()? == file_system && (file_system == "cgroup2" || has_memory(kind.nth(1)?));
            let folder = mount.join(Path::new(path).strip_prefix(root).ok()?);
            fits.then_some(Cgroup { version, mount, folder })
        })
    }

    /// The lowest limit of this cgroup and those above it, in bytes.
    pub(super) fn limit(&self) -> Option<u64> {
        let folders = self.folder.ancestors().take_while(|folder| folder.starts_with(&self.mount));
        folders.filter_map(|folder| number(&folder.join(self.version.limit))).filter(|limit| *limit < UNLIMITED).min()
    }

    /// The bytes that are charged to this cgroup and that the kernel cannot reclaim.
    pub(super) fn used(&self) -> Option<u64> {
        let sockets = self.version.sockets.and_then(|file| number(&self.folder.join(file)));
        let charged = number(&self.folder.join(self.version.charged))? + sockets.unwrap_or(0);
        let stat = read_to_string(self.folder.join("memory.stat")).ok()?;
        let pairs = stat.lines().filter_map(|line| line.split_once(' '));
        let reclaimable = pairs.filter(|(key, _)| self.version.reclaimable.contains(key));
        Some(charged.saturating_sub(reclaimable.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()))
    }

    /// Whether no other process is in this cgroup.
    pub(super) fn has_one_process(&self) -> bool {
        read_to_string(self.folder.join("cgroup.procs")).is_ok_and(|processes| processes.lines().count() == 1)
    }
}

fn number(file: &Path) -> Option<u64> {
    read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    #[test]
    fn version_2_counts_sockets_but_no_cache_and_inherits_a_limit() {
        let stat = "anon 300\nfile 450\nsock 200\nshmem 50\ninactive_file 300\nactive_file 100\nslab_reclaimable 20\n";
        let root = tree(&[
            ("slice/memory.max", "2000\n"),
            ("slice/unit/memory.max", "max\n"),
            ("slice/unit/memory.current", "1000\n"),
            ("slice/unit/memory.stat", stat),
            ("slice/unit/cgroup.procs", "7\n"),
        ]);
        let mounts = format!("30 24 0:26 / {} rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n", root.path().display());
        let cgroup = Cgroup::find("0::/slice/unit\n", &mounts).unwrap();
        assert_eq!((cgroup.limit(), cgroup.used(), cgroup.has_one_process()), (Some(2000), Some(580), true));
        assert_eq!(Cgroup::find("0::/\n", &mounts).unwrap().limit(), None);
    }

    #[test]
    fn version_1_in_a_container_is_mounted_at_its_own_cgroup() {
        let root = tree(&[
            ("memory.limit_in_bytes", "2000\n"),
            ("memory.usage_in_bytes", "1000\n"),
            ("memory.stat", "inactive_file 1\ntotal_inactive_file 300\ntotal_active_file 100\n"),
        ]);
        let mounts = format!(
            "41 36 0:42 / /unified rw - cgroup2 cgroup2 rw\n42 36 0:33 /pods/a /cpu rw - cgroup cgroup rw,cpu\n\
             43 36 0:36 /pods/a {} ro - cgroup cgroup rw,memory\n",
            root.path().display()
        );
        let cgroup = Cgroup::find("5:cpu:/pods/a\n4:memory:/pods/a\n0::/\n", &mounts).unwrap();
        assert_eq!((cgroup.limit(), cgroup.used()), (Some(2000), Some(600)));
        std::fs::write(root.path().join("memory.limit_in_bytes"), "9223372036854771712\n").unwrap();
        assert_eq!(cgroup.limit(), None);
    }
}
