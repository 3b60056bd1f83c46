"""The two kinds of target: a site that receives `btrfs send`, and a disk with a repository of restic."""

import abc
import contextlib
import os
import random
import shlex
import subprocess
from pathlib import Path

from ..other_site import OtherSite
from ..processes import run
from . import disks
from .clock import Clock
from .restic_repository import create_repository
from .sandbox import SCRATCH
from .server import Server

TARGET_BYTES = 512 << 20
INTERVAL_HOURS = 1
# The default of `backup set`.
PROOF_INTERVAL_HOURS = 24


class Target(abc.ABC):
    # The mounted file system of the copies.
    disk: Path
    # The words by which `backup set` names the target, and those of `backup restore`.
    destination: str
    source: tuple
    # The variables of an administrator who restores.
    environment: dict | None = None

    def __init__(self, server: Server) -> None:
        self.server = server
        self.key_file, self.safe = server.directory / "recovery.key", SCRATCH / "safe.key"

    def set_up(self) -> None:
        done = self.schedule(INTERVAL_HOURS)
        assert done.returncode == 0, done.stdout
        self.key_file.rename(self.safe)

    def schedule(self, hours: int) -> subprocess.CompletedProcess:
        options = ["--every", f"{hours}h", "--recovery-key", self.key_file, "--yes", *self.server.state]
        return self.server.attempt("backup", "set", self.destination, *options)

    def follow(self, output: str) -> bool:
        """Runs a command that the output asks for at the other site. False if it names none."""
        return False

    @abc.abstractmethod
    def copies(self) -> set[str]: ...

    @abc.abstractmethod
    def go_away(self) -> None: ...

    @abc.abstractmethod
    def come_back(self) -> None: ...

    @abc.abstractmethod
    def damage(self, content: bytes, dice: random.Random) -> None:
        """Lets a block rot. The newest copy has a file with this content."""


class SendTarget(Target):
    def __init__(self, server: Server, clock: Clock, exits: contextlib.ExitStack) -> None:
        super().__init__(server)
        self.clock = clock
        directory = SCRATCH / "site"
        directory.mkdir()
        self.site = OtherSite(server.program, directory, exits, TARGET_BYTES, clock.variables)
        self.disk, self.destination, self.environment = self.site.disk, self.site.destination, self.site.administrator
        self.source = (self.destination, self.site.copies_directory)

    def schedule(self, hours: int) -> subprocess.CompletedProcess:
        done = super().schedule(hours)
        if done.returncode == 0 and not self.site.copies_directory.exists():
            assert self.follow(done.stdout), done.stdout
        return done

    def follow(self, output: str) -> bool:
        for verb in ("accept", "lend"):
            if f"holdfast backup {verb} " in output:
                words = shlex.split(output.partition(f"holdfast backup {verb} ")[2].splitlines()[0].partition("`")[0])
                options = ("--key", words[words.index("--key") + 1], "--authorized-keys", self.site.keys)
                run("env", *self.clock.variables, self.site.program, "backup", verb, self.source[1], *options)
                return True
        return False

    def copies(self) -> set[str]:
        return set(self.site.copies())

    def go_away(self) -> None:
        self.site.stop()

    def come_back(self) -> None:
        self.site.start()

    def damage(self, content: bytes, dice: random.Random) -> None:
        disks.damage(self.site.directory / "image", self.disk, content)


class ResticTarget(Target):
    """A disk that can be unplugged: `disk` always shows it, and `plug` while it is there."""

    def __init__(self, server: Server, clock: Clock, exits: contextlib.ExitStack) -> None:
        super().__init__(server)
        self.disk, self.plug = SCRATCH / "disk", SCRATCH / "usb"
        self.disk.mkdir()
        self.plug.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=128m,mode=755", "disk", self.disk)
        self.come_back()
        self.destination = str(self.plug / "repository")
        self.source = (self.destination,)
        self.repository = self.disk / "repository"

    def set_up(self) -> None:
        """`backup set` finds its password, the recovery key and the repository as after an interrupted first run."""
        run("age-keygen", "-o", self.key_file)
        password = self.server.volume / ".holdfast/backup-target/password"
        password.parent.mkdir(0o700)
        password.touch(0o600)
        password.write_text(os.urandom(32).hex())
        create_repository(self.repository, [password.read_text(), self.key_file.read_text().split()[-1]])
        super().set_up()

    def copies(self) -> set[str]:
        return {path.name for path in self.repository.glob("snapshots/*") if len(path.name) == 64}

    def go_away(self) -> None:
        run("umount", self.plug)

    def come_back(self) -> None:
        run("mount", "--bind", self.disk, self.plug)

    def damage(self, content: bytes, dice: random.Random) -> None:
        """Packs are encrypted, so this takes the middle of one of the newest two, of which one has directories."""
        packs = sorted(self.repository.glob("data/*/*"), key=lambda path: path.stat().st_mtime_ns)
        pack = dice.choice(sorted(packs[-2:], key=lambda path: path.stat().st_size))
        data = bytearray(pack.read_bytes())
        data[len(data) // 2] ^= 1
        with pack.open("r+b") as file:
            file.write(data)


TARGETS = {"send": SendTarget, "restic": ResticTarget}
