"""The user-mode kernels of several releases of Debian, each with the C library that it needs."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from ..booted.image import debian_archive

# Linux 6.1, 6.12, and the newest one.
SUITES = ("bookworm", "trixie", "testing")


def provide_kernel(cache: Path, suite: str) -> Path:
    """The kernel's program. Its modules are where the package has them."""
    tree = cache / suite
    if not tree.exists():
        unfinished = cache / f"{suite}.new"
        shutil.rmtree(unfinished, ignore_errors=True)
        unfinished.mkdir(parents=True)
        unpack(suite, ["user-mode-linux", "libc6"], unfinished)
        use_own_library(unfinished, tree)
        unfinished.rename(tree)
    return tree / "usr/bin/linux.uml"


def version_of(kernel: Path) -> str:
    (modules,) = (kernel.parents[1] / "lib/uml/modules").iterdir()
    return modules.name


def unpack(suite: str, packages: list[str], tree: Path) -> None:
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        (scratch / "lists/partial").mkdir(parents=True)
        (scratch / "sources.list").write_text(f"deb {debian_archive()} {suite} main\n")
        settings = {
            "Dir::Etc::sourcelist": scratch / "sources.list",
            "Dir::Etc::sourceparts": scratch / "lists/partial",
            "Dir::State::lists": scratch / "lists",
            "Dir::Cache": scratch,
            "APT::Sandbox::User": "root",
        }
        apt = ["apt-get", "-qq", *(f"--option={key}={value}" for key, value in settings.items())]
        subprocess.run([*apt, "update"], check=True)
        subprocess.run([*apt, "download", *(f"{name}/{suite}" for name in packages)], check=True, cwd=scratch)
        for package in scratch.glob("*.deb"):
            subprocess.run(["dpkg", "--extract", package, tree], check=True)


def use_own_library(tree: Path, final_tree: Path) -> None:
    (loader,) = tree.glob("**/x86_64-linux-gnu/ld-linux-x86-64.so.2")
    loader = final_tree / loader.relative_to(tree)
    patch = ["patchelf", "--set-interpreter", loader, "--force-rpath", "--set-rpath", loader.parent]
    subprocess.run([*patch, tree / "usr/bin/linux.uml"], check=True)
