"""Downloads a Debian kernel and the programs that boot it, and packs an initramfs. Nothing is installed."""

import dataclasses
import fcntl
import lzma
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from testkit import Failure
from testkit.process import output

CACHE = Path.home() / ".cache/meshgate/vm"
# What the guest needs to mount its root and to reach the host. It loads all other modules on demand.
BOOT_MODULES = ("virtio_pci", "virtio_console", "9pnet_virtio", "9p", "overlay")


@dataclasses.dataclass(frozen=True)
class Kernel:
    release: str
    # The unpacked packages.
    folder: Path

    @property
    def image(self) -> Path:
        return self.folder / "boot" / f"vmlinuz-{self.release}"

    def module(self, name: str) -> Path:
        """The file of a loadable module."""
        for path in (self.folder / "lib/modules").rglob("*.ko*"):
            if path.name.partition(".")[0].replace("-", "_") == name.replace("-", "_"):
                return path
        raise Failure(f"Linux {self.release} has no loadable module {name}")

    def write_initramfs(self, tree: Path, archive: Path) -> None:
        """Adds BusyBox, the boot modules and `init` to the files in `tree`, and packs them."""
        busybox = self.folder / "bin/busybox"
        shutil.copy(busybox, tree)
        shutil.copyfile(Path(__file__).with_name("init.sh"), tree / "init")
        (tree / "init").chmod(0o755)
        (tree / "modules").mkdir()
        needed = output([self.folder / "sbin/modprobe", "--dirname", self.folder, "--set-version", self.release,
                         "--show-depends", "--all", *BOOT_MODULES])
        for number, path in enumerate(dict.fromkeys(re.findall(r"^insmod (.*\.ko(?:\.xz)?)", needed, re.MULTILINE))):
            module = Path(path).read_bytes()
            (tree / f"modules/{number:02}.ko").write_bytes(lzma.decompress(module) if path.endswith(".xz") else module)
        names = "".join(f"{path.relative_to(tree)}\n" for path in sorted(tree.rglob("*")))
        with archive.open("wb") as file:
            subprocess.run([busybox, "cpio", "-o", "-H", "newc"], input=names.encode(), cwd=tree, stdout=file,
                           stderr=subprocess.DEVNULL, check=True)


def fetch(metapackage: str) -> Kernel:
    """The kernel that a package such as linux-image-amd64 stands for."""
    listed = subprocess.run(["apt-cache", "depends", "--", metapackage], capture_output=True, text=True, check=False)
    found = re.search(r"Depends: linux-image-(\d\S+)", listed.stdout)
    if not found:
        raise Failure(f"apt knows no metapackage {metapackage} that depends on a kernel: check the name, or run apt-get update")
    kernel = Kernel(found[1], CACHE / found[1])
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not kernel.folder.exists():
            unpack(kernel)
    return kernel


def unpack(kernel: Kernel) -> None:
    print(f"vm: unpacking Linux {kernel.release} into {kernel.folder}", file=sys.stderr)
    with tempfile.TemporaryDirectory(dir=CACHE) as downloads:
        command = ["apt-get", "download", f"linux-image-{kernel.release}", "busybox-static", "kmod"]
        done = subprocess.run(command, cwd=downloads, capture_output=True, text=True, check=False)
        if done.returncode:
            raise Failure(f"{' '.join(command)} failed; apt-get update may help:\n{done.stderr}")
        tree = Path(downloads, "tree")
        for package in Path(downloads).glob("*.deb"):
            output(["dpkg-deb", "--extract", package, tree], seconds=600)
        # Newer packages have these folders only below /usr.
        for name in ("bin", "sbin", "lib"):
            if not (tree / name).exists():
                (tree / name).symlink_to(f"usr/{name}")
        # The package's links are absolute.
        for name in ("depmod", "modprobe"):
            (tree / "sbin" / name).unlink()
            (tree / "sbin" / name).symlink_to("../bin/kmod")
        output([tree / "sbin/depmod", "--basedir", tree, kernel.release], seconds=600)
        tree.rename(kernel.folder)
