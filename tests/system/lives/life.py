"""The world of one life, and what the judge knows about it."""

import collections
import contextlib
import dataclasses
import random
import re
from collections.abc import Iterator
from pathlib import Path

from file_controls import total_and_free

from ..loop_node import NODE
from ..share_clients import PASSWORD, USER
from .case import Case
from .clock import Clock
from .disks import Ballast, sync
from .sandbox import SCRATCH
from .server import Server
from .share import READ_ACCESS, STATUS_DISK_FULL, Share, tolerating
from .targets import TARGETS
from .view import SIZE_LIMIT_MAX, Excuses, View, read_view


@dataclasses.dataclass(frozen=True)
class ShareSettings:
    # The directory that the client sees, from the root of the volume.
    directory: str
    options: tuple[str, ...]
    limit: int | None = None


SHARES = {
    "data": ShareSettings("data", ("--path", "data"), 6 << 20),
    "plain": ShareSettings("plain", ("--path", "plain", "--recycle-days", "3650")),
    "odd": ShareSettings("a b/$(x) 'y'", ("--path", "a b/$(x) 'y'", "--recycle-days", "3650"), 6 << 20),
    "homes": ShareSettings(f"homes/{USER}", ("--path", "homes", "--home-directories")),
}
# Gets an entry whenever time passes, so that no old copy can pass for a new one.
DIARY = "diary"
ALL_SHARES = SHARES | {DIARY: ShareSettings(DIARY, ("--path", DIARY))}
FOLDERS = {"a": ("a",), "b": ("b ö",), "sub": ("a", "sub")}
Views = dict[str, View]


class Violation(Exception):
    """The product has broken `rule`. A case shrinks for as long as it breaks the same one."""

    def __init__(self, rule: str, *details: str) -> None:
        super().__init__("\n".join([rule, *(f"  {line.strip():.1000}" for line in details[:8])]))
        self.rule = rule


@dataclasses.dataclass
class Copy:
    views: Views
    # The rows of `holdfast backup missing --json`.
    gaps: list[dict]


class Life:
    def __init__(self, program: Path, case: Case, counts: collections.Counter, exits: contextlib.ExitStack) -> None:
        self.program, self.file_system, self.counts, self.exits = program, case.file_system, counts, exits
        self.dice = random.Random(0)
        self.clocks = {site: Clock(SCRATCH / f"{site}.clock") for site in ("cluster", "site", "spare")}
        self.server = Server(program, SCRATCH / "server", case.file_system, self.clocks["cluster"], exits)
        self.target = TARGETS[case.target](self.server, self.clocks["site"], exits)
        # The size limit of each share that exists.
        self.limits: dict[str, int | None] = {}
        self.clients: dict[str, Share] = {}
        # Lacks the shares that a step has changed since they were read.
        self.known_views: Views = {}
        self.snapshots: list[tuple[str, Views]] = []
        self.copy: Copy | None = None
        # The time that the status has given for the newest copy.
        self.copied: int | None = None
        self.judged_copies: set[str] = set()
        # The content of files that have yet to rot.
        self.photos: list[bytes] = []
        self.excuses = Excuses()
        # What keeps a backup from succeeding now, and what has done so since the last copy.
        self.obstacles: set[str] = set()
        self.past_obstacles: set[str] = set()
        self.ballasts: dict[str, Ballast] = {}
        # The target of links that lead out of the volume. It must stay empty.
        self.outside = SCRATCH / "outside"
        self.outside.mkdir()
        self.server.await_serving()
        self.server.command("user", "add", USER, input=f"{PASSWORD}\n")
        self.add_share(DIARY)
        self.target.set_up()

    def add_share(self, name: str) -> None:
        settings = ALL_SHARES[name]
        # Many kernels have no quotas for XFS.
        limit = settings.limit if self.file_system == "btrfs" else None
        options = ("--size-limit", f"{limit >> 10}KiB") if limit else ()
        self.server.command("share", "add", name, "--create-directory", *settings.options, *options)
        self.limits[name] = limit

    def client(self, share: str) -> Share:
        if share not in self.limits:
            self.make_room()
            self.add_share(share)
        if share not in self.clients:
            self.clients[share] = Share(self.server.client(share), self.excuses.unstored_times)
        return self.clients[share]

    def disconnect(self, share: str) -> None:
        if share in self.clients:
            self.clients.pop(share).client.drop()

    @contextlib.contextmanager
    def working_in(self, share: str) -> Iterator[Share]:
        """For a step that changes the share. A full disk ends the step, as it would end a program."""
        client = self.client(share)
        self.known_views.pop(share, None)
        with tolerating(*[STATUS_DISK_FULL] if self.limits[share] or "volume full" in self.obstacles else []):
            yield client

    def view(self, share: str) -> View:
        if share not in self.known_views:
            self.known_views[share] = read_view(self.client(share))
        return self.known_views[share]

    def views(self) -> Views:
        return {share: self.view(share) for share in self.limits}

    def host_path(self, share: str, *names: str) -> Path:
        return self.server.volume.joinpath(ALL_SHARES[share].directory, *names)

    def advance(self, seconds: int) -> None:
        for clock in self.clocks.values():
            clock.advance(seconds)

    def add_obstacle(self, name: str) -> None:
        self.obstacles.add(name)
        self.past_obstacles.add(name)

    def remove_obstacle(self, name: str) -> None:
        self.obstacles.remove(name)
        if name in self.ballasts:
            self.ballasts.pop(name).release()
        elif name == "target away":
            self.target.come_back()

    def make_room(self, share: str | None = None) -> None:
        """For a step that cannot be taken on a full volume, or in a full share."""
        if "volume full" in self.obstacles:
            self.remove_obstacle("volume full")
        if self.is_nearly_full(share):
            self.set_limit(share, SIZE_LIMIT_MAX)

    def is_nearly_full(self, share: str | None) -> bool:
        if not self.limits.get(share):
            return False
        # btrfs counts what a share takes when it commits.
        sync(self.server.volume)
        with self.client(share).open((), access=READ_ACCESS) as root:
            total, free = total_and_free(root)
        return free < max(1 << 20, total // 8)

    def take_snapshot(self) -> None:
        # Snapshots are named by their second.
        self.advance(2)
        views = self.views()
        done = self.server.attempt("snapshot", "create")
        if done.returncode == 0:
            self.snapshots.append((re.search(r"@GMT-[\d.-]+\d", done.stdout)[0], views))
        elif "volume full" not in self.obstacles:
            raise Violation("a snapshot fails without a cause", done.stdout)

    def restart_node(self) -> None:
        self.server.cluster.kill(NODE)
        for share in list(self.clients):
            self.disconnect(share)
        self.server.launch()
        self.server.await_serving()

    def set_limit(self, share: str, limit: int | None) -> None:
        self.server.command("share", "set", share, "--size-limit", f"{limit >> 10}KiB" if limit else "none")
        self.limits[share] = limit
        self.known_views.pop(share, None)
