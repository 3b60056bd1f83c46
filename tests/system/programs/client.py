"""A Linux host on the cluster's switch that runs the programs of `guest.py`, and what they report."""

import json
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from linux_client import LinuxClient

from ..booted.network import FLOATING_ADDRESS, Network, ip
from ..processes import run
from ..share_clients import PASSWORD, SHARE, USER
from ..waiting import wait_until
from .guest import NOBODY, PROGRAMS

CLIENT_NUMBER = 50
LISTED_FILES = 12_000
COMMON_OPTIONS = "vers=3.1.1,persistenthandles,nobrl,handletimeout=30000"
# Longer than a block by a forgotten open, with a crash recovery of PostgreSQL after it.
PATIENCE_SECONDS = 240


@dataclass(frozen=True)
class Step:
    program: str
    # When the step has ended.
    time: float
    seconds: float
    error: str | None = None


def prepare_files(volume: Path) -> None:
    """Makes on the server's side what would take minutes through the mount."""
    (volume / "many").mkdir()
    for number in range(LISTED_FILES):
        (volume / f"many/file-{number:05}").touch()
    database = volume / "postgresql"
    database.mkdir()
    shutil.chown(database, NOBODY)
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    run("setpriv", f"--reuid={NOBODY}", initdb, "--no-sync", "--no-locale", database, cwd="/")
    run("chmod", "-R", "a+rwX", volume)


class ProgramHost(LinuxClient):
    def __init__(self, kernel: Path, options: str, programs: Iterable[str] = PROGRAMS) -> None:
        share, logon = f"//{FLOATING_ADDRESS}/{SHARE}", f"username={USER},password={PASSWORD}"
        guest = Path(__file__).with_name("guest.py")
        super().__init__("/usr/bin/python3", guest, share, f"{options},{logon}", LISTED_FILES, *programs, memory="1G")
        self.dir.chmod(0o755)
        self.kernel_path = kernel
        self.steps: list[Step] = []

    def kernel(self) -> Path:
        return self.kernel_path

    def connect(self) -> str:
        self.tap = Network.LAN.port(CLIENT_NUMBER)
        ip(f"tuntap add {self.tap} mode tap", f"link set {self.tap} master {Network.LAN.bridge} up")
        address = Network.LAN.address(CLIENT_NUMBER)
        return f"ip link set lo up\nip address add {address}/24 dev vec0\nip link set vec0 up"

    def forward(self) -> None:
        """Reads the steps that have ended since the last call."""
        with (self.dir / "output").open("rb") as output:
            output.seek(self.printed)
            lines = output.read().split(b"\n")[:-1]
        self.printed += sum(len(line) + 1 for line in lines)
        assert all(line.startswith(b"{") for line in lines), b"\n".join(lines).decode()
        self.steps += [Step(**json.loads(line)) for line in lines]

    def await_steps(self, programs: set[str], since: float) -> None:
        """Waits until each of the programs has completed a step that has begun after `since`."""

        def missing() -> set[str]:
            self.forward()
            assert self.process.poll() is None, (self.dir / "console").read_text(errors="replace")[-3000:]
            return programs - {it.program for it in self.steps if it.time - it.seconds > since and not it.error}

        try:
            wait_until("the programs go on", lambda: not missing(), PATIENCE_SECONDS, 0.3)
        except AssertionError as error:
            errors = {step.error for step in self.steps if step.program in missing()} - {None}
            raise AssertionError(f"{', '.join(missing())}: no progress. Errors: {errors}") from error

    def stop_programs(self) -> None:
        (self.dir / "stop").touch()
        assert self.wait(PATIENCE_SECONDS) == 0
