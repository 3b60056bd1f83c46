"""The scripts for Windows and macOS, on a mount of the Linux kernel."""

import re
import shlex
import shutil
from pathlib import Path

import pytest
from linux_client import LinuxClient

from ..conftest import REPOSITORY
from .control import dev_cluster

pytestmark = [pytest.mark.root, pytest.mark.slow]

KIT = REPOSITORY / "packaging/client-kit"
PATIENCE_SECONDS = 900


def run_kit(program: Path, directory: Path, script: str, faults: list[str], options: str) -> tuple[int, dict[str, str]]:
    """Returns the exit status, and the result of each fault."""
    with dev_cluster(program, directory) as cluster:
        info = cluster.info
        options += f",port={info['port']},username={info['user']},password={info['password']}"
        mount = ["mount", "-t", "cifs", f"//{info['address']}/{info['share']}", "/mnt", "-o", options]
        if script == "failover-kit.sh":
            command = [str(KIT / script), "/mnt", info["control"], *faults]
        else:
            powershell = shutil.which("pwsh") or pytest.skip("needs PowerShell")
            command = [powershell, "-NoProfile", "-File", str(KIT / script), "/mnt", info["control"], ",".join(faults)]
        job = f"cd /run/share && {shlex.join(mount)} && {shlex.join(command)}"
        with LinuxClient("sh", "-c", job, memory="2G") as client:
            status = client.wait(PATIENCE_SECONDS)
            report = (client.dir / "holdfast-report.txt").read_text()
        assert "What the cluster saw" in report and info["control"].split("/")[3] not in report
        return status, dict(re.findall(r"^([a-z-]+) +\d+ s  (.*)$", report, re.MULTILINE))


@pytest.mark.parametrize("script", ["failover-kit.sh", "failover-kit.ps1"])
def test_the_kit_tells_a_kept_handle_from_a_lost_one(program, tmp_path, script):
    faults = ["slow", "drain", "handle-gone", "break-late"]
    status, results = run_kit(program, tmp_path, script, faults, "vers=3.1.1,hard,persistenthandles")
    assert (results["slow"], results["drain"]) == ("passed", "passed")
    assert "HANDLE LOST, as this fault intends" in results["handle-gone"]
    assert results["break-late"].startswith("skipped")
    assert status == any(result.startswith("FAILED") for result in results.values())


@pytest.mark.parametrize("script", ["failover-kit.sh", "failover-kit.ps1"])
def test_the_kit_fails_a_client_without_persistent_handles(program, tmp_path, script):
    status, results = run_kit(program, tmp_path, script, ["crash"], "vers=3.1.1,hard,nopersistenthandles,nolease")
    assert status == 1 and "lock: HANDLE LOST" in results["crash"]
