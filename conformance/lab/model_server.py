"""An image of llama.cpp's server with a small model, and the Python packages that make and call it. The downloads are cached."""

import os
import pathlib
import re
import shutil
import sys

from mesh import HERE, settings
from testkit.process import output

IMAGE = "ghcr.io/ggml-org/llama.cpp:server"
MODEL_IN_IMAGE = "/model.gguf"
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
CONDA_PACKAGE = "llama.cpp=9222=cpu*"
PYTHON_PACKAGES = ("gguf==0.19.0", "huggingface_hub==2.10.0", "openai==3.80.0")
DOWNLOAD_SECONDS = 900
# One thread leaves a core for the cluster. Batches of fewer than 32 tokens do not use MKL, whose kernels the image lacks.
ENVIRONMENT = ("LLAMA_ARG_THREADS=1", "LLAMA_ARG_UBATCH=16")

BIN = pathlib.Path(settings()["bin"])
CACHE = BIN.parent / "inference"


def python() -> pathlib.Path:
    """The interpreter of a virtual environment that has the packages."""
    folder = CACHE / "python"
    stamp, wanted = folder / "installed", " ".join(PYTHON_PACKAGES)
    if not stamp.exists() or stamp.read_text() != wanted:
        output([sys.executable, "-m", "venv", "--clear", folder], DOWNLOAD_SECONDS)
        output([folder / "bin/pip", "install", "--quiet", *PYTHON_PACKAGES], DOWNLOAD_SECONDS)
        stamp.write_text(wanted)
    return folder / "bin/python3"


def from_conda_forge() -> pathlib.Path:
    """Installs llama.cpp, and returns its server."""
    folder = CACHE / CONDA_PACKAGE.rpartition("=")[0].replace("=", "-")
    server = folder / "bin/llama-server"
    if not server.exists():
        if not shutil.which("micromamba"):
            sys.exit("micromamba is missing: install it, or give --llama-server")
        output(["micromamba", "create", "--yes", "--prefix", folder, "--override-channels", "--channel", "conda-forge", CONDA_PACKAGE],
               DOWNLOAD_SECONDS)
    return server


def model() -> pathlib.Path:
    file = CACHE / f"{MODEL.partition('/')[2]}.gguf"
    if not file.exists():
        partial = file.with_suffix(".partial")
        output([python(), HERE / "to_gguf.py", MODEL, partial], DOWNLOAD_SECONDS)
        partial.rename(file)
    return file


def pack(server: pathlib.Path) -> pathlib.Path:
    """Packs a server, its libraries and the model, and returns the image's archive."""
    # The server finds its libraries relative to itself, so all keep their paths.
    paths = {str(server), *map(os.path.normpath, re.findall(r"(/\S+) \(0x", output(["ldd", server])))}
    archive = pathlib.Path(settings()["images"], "llama.tar")
    output([BIN / "mkimage", "-o", archive, "-tag", IMAGE, "-user", "65532:65532", "-entrypoint", server,
            *(f"-env={variable}" for variable in ENVIRONMENT), f"{model()}={MODEL_IN_IMAGE}", *(f"{path}={path}" for path in sorted(paths))],
           DOWNLOAD_SECONDS)
    return archive
