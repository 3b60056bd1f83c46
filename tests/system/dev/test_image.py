"""The container image, built on a Debian base that is made here, and run by Podman."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from ..booted.image import debian_archive
from ..booted.network import Network, plug_in_namespace, private_networks
from ..conftest import REPOSITORY
from ..hosts import create_namespaces
from ..processes import run
from ..waiting import PATIENCE_SECONDS, wait_until
from .control import NOBODY, DevCluster, write_despite_refusals

pytestmark = [pytest.mark.root, pytest.mark.slow]

ADDRESS = Network.LAN.address(1)
TOKEN = "a-token-for-this-test"
DEV = ["dev", "--listen", "0.0.0.0", "--control-port", "4452", "--control-token", TOKEN]


@pytest.fixture(scope="module", autouse=True)
def image(program):
    """Podman keeps it in a storage of this test's own."""
    with tempfile.TemporaryDirectory() as name, pytest.MonkeyPatch.context() as patch:
        directory = Path(name)
        storage, engine = directory / "storage.conf", directory / "containers.conf"
        storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{name}/images"\nrunroot = "{name}/run"\n')
        # The test may itself run in a container, without systemd or higher limits. crun refuses mixed cgroups.
        engine.write_text(
            f'[containers]\ndefault_ulimits = []\n[engine]\ntmp_dir = "{name}/engine"\nruntime = "runc"\n'
            'cgroup_manager = "cgroupfs"\nevents_logger = "none"\n'
        )
        patch.setenv("CONTAINERS_STORAGE_CONF", str(storage))
        patch.setenv("CONTAINERS_CONF", str(engine))
        patch.setenv("DEBIAN_IMAGE", "localhost/debian")
        # That of this machine, whose C library the program needs.
        release = run("sh", "-c", ". /etc/os-release; echo $VERSION_CODENAME").strip()
        base = directory / "base.tar"
        options = ["--quiet", "--variant=apt", "--dpkgopt=force-unsafe-io"]
        run("mmdebstrap", *options, release, base, f"deb {debian_archive()} {release} main")
        run("podman", "import", base, os.environ["DEBIAN_IMAGE"])
        run(REPOSITORY / "packaging/build-image", program, "holdfast", "--isolation=chroot", "--pull-never")
        yield


@contextlib.contextmanager
def container() -> Iterator[subprocess.Popen]:
    """Runs `dev` in a network namespace on this test's switch."""
    with private_networks(), contextlib.ExitStack() as exits:
        keeper = create_namespaces(exits)
        plug_in_namespace(1, keeper)
        options = [f"--user={NOBODY}", "--cap-drop=all", f"--network=ns:/proc/{keeper}/ns/net"]
        process = exits.enter_context(subprocess.Popen(["podman", "run", "--name=dev", *options, "holdfast", *DEV]))
        exits.callback(run, "podman", "rm", "--force", "dev")
        yield process


def test_a_client_elsewhere_keeps_its_handle_through_each_fault():
    with container() as process:
        cluster = DevCluster({"control": f"http://{ADDRESS}:4452/{TOKEN}/"})

        def is_ready() -> bool:
            assert process.poll() is None
            with contextlib.suppress(OSError):
                return bool(cluster.get("wait"))

        wait_until("the container is ready", is_ready, PATIENCE_SECONDS, 0.2)
        info = cluster.get("cluster")
        assert info["pid"] == 1
        cluster.info |= {"address": ADDRESS} | {key: info[key] for key in ("port", "share", "user", "password")}
        held = cluster.new_writer("held")
        (before,) = cluster.get("file?path=held")["opens"]
        faults = [fault["name"] for fault in cluster.get("faults")["faults"]]
        for fault in (name for name in faults if name != "handle-gone" and not name.startswith("break")):
            cluster.post(f"faults/{fault}?on=write")
            write_despite_refusals(held, b"during")
            assert cluster.recover() == [], fault
            write_despite_refusals(held, fault.encode())
            (after,) = cluster.get("file?path=held")["opens"]
            assert (after["id"], after["locks"]) == (before["id"], 1), fault
            assert bytes(held.handle.read(0, len(fault))) == fault.encode()
        held.client.drop()

        # After this time, Podman would kill the container, which then exits with 137.
        run("podman", "stop", f"--time={PATIENCE_SECONDS}", "dev")
        assert process.wait() == 0
