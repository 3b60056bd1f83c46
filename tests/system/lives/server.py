"""A host as the package sets it up: a node without root, the maintenance service, and a clock that can be wrong."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from ..cluster import Cluster
from ..hosts import Loopback
from ..loop_node import NODE, LoopNode
from ..processes import run
from ..waiting import PATIENCE_SECONDS, wait_until
from .clock import Clock

VOLUME_BYTES = 512 << 20
MOUNT_OPTIONS = {"btrfs": "loop,user_subvol_rm_allowed", "xfs": "loop"}
AS_NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")
# The shortest time that the setting allows. It makes the service poll twice a second.
MAINTENANCE = "[maintenance]\nnotify_after_seconds = 3\n"
# The system calls between which a job can leave different things behind.
TURNING_POINTS = "execve,exit_group,mkdir,mkdirat,rename,renameat,renameat2,unlink,unlinkat,fsync,syncfs,connect"


class ClockedHost(Loopback):
    def __init__(self, exits: contextlib.ExitStack, clock: Clock) -> None:
        super().__init__(exits)
        self.clock = clock

    def command_prefix(self, node: int) -> list[str]:
        return ["env", *self.clock.variables]

    def service_prefix(self, node: int) -> list[str]:
        """libfaketime must be loaded after the change of the user, who cannot open root's semaphore."""
        return []


class Server(LoopNode):
    """Its node is starting when the constructor returns."""

    def __init__(self, program: Path, directory: Path, file_system: str, clock: Clock, exits: contextlib.ExitStack):
        directory.mkdir()
        exits.callback(shutil.rmtree, directory)
        self.file_system = file_system
        hosts = ClockedHost(exits, clock)
        super().__init__(Cluster(program, directory, (NODE,), hosts, exits), file_system, VOLUME_BYTES)
        self.with_clock = tuple(hosts.command_prefix(NODE))
        self.state = ("--state-directory", directory / "state")
        self.cluster.configure(settings=MAINTENANCE)
        self.config.chmod(0o644)
        self.cluster.data_directory(NODE).mkdir(0o700)
        for path in (self.volume, self.cluster.data_directory(NODE)):
            shutil.chown(path, "nobody", "nogroup")
        self.command("cluster", "init")
        self.launch()

    def mount(self) -> None:
        run("mount", "-o", MOUNT_OPTIONS[self.file_system], self.image, self.volume)

    def launch(self) -> None:
        self.cluster.start(NODE, wrapper=(*AS_NOBODY, *self.with_clock))

    def await_serving(self) -> None:
        def serves() -> bool:
            assert self.cluster.processes[NODE].poll() is None, self.log.read_text()
            return self.cluster.listens(NODE) and ", serving," in self.attempt("status").stdout

        wait_until("the node serves", serves, PATIENCE_SECONDS, 0.1)

    def status(self) -> dict:
        return json.loads(self.cluster.run(NODE, "status", "--json").stdout)

    def attempt_until(self, point: int, *words) -> subprocess.CompletedProcess:
        """Like `attempt`, but kills the command and its programs at that turning point, if they have so many."""
        if not point:
            return self.attempt(*words)
        reader, writer = os.pipe()
        # The delay gives the kill time to arrive before the next turning point.
        options = ["-f", "-qq", "--seccomp-bpf", "-e", "signal=none", "-e", f"trace={TURNING_POINTS}", "-z"]
        options += ["-e", f"inject={TURNING_POINTS}:delay_exit=2ms", "-o", f"/proc/self/fd/{writer}"]
        line = ["strace", *options, *self.cluster.command_line(NODE, *words)]
        with (self.directory / "output").open("w+") as output, os.fdopen(reader, errors="replace") as trace:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output, "pass_fds": [writer]}
            tracer = subprocess.Popen(line, start_new_session=True, **streams)
            os.close(writer)
            count = 0
            for count, _ in enumerate(trace, 1):
                if count == point:
                    kill_descendants(tracer.pid)
            code = tracer.wait()
            # strace can fail by itself when a process is killed in the middle of a stop.
            if code != 0 and count >= point:
                code = -signal.SIGKILL
            output.seek(0)
            return subprocess.CompletedProcess(line, code, output.read())

    @contextlib.contextmanager
    def maintenance(self) -> Iterator[subprocess.Popen]:
        """The service runs only while clients rest, so that the judge knows what each copy must contain."""
        words = ("maintenance", "serve", *self.state)
        service = self.cluster.start_service(NODE, "maintenance", *words, wrapper=self.with_clock)
        try:
            yield service
            assert service.poll() is None, self.cluster.log(NODE, "maintenance").read_text()
            service.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, service.pid, os.WSTOPPED)
            await_jobs(service)
        finally:
            service.kill()
            service.wait()


def running_children(pid: int) -> list[int]:
    children = []
    for file in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            state, parent = file.read_text().rpartition(")")[2].split()[:2]
            if int(parent) == pid and state != "Z":
                children.append(int(file.parent.name))
    return children


def await_jobs(service: subprocess.Popen) -> None:
    wait_until("the jobs of the service end", lambda: not running_children(service.pid), PATIENCE_SECONDS, 0.1)


def kill_descendants(pid: int) -> None:
    for child in running_children(pid):
        with contextlib.suppress(ProcessLookupError):
            os.kill(child, signal.SIGSTOP)
            kill_descendants(child)
            os.kill(child, signal.SIGKILL)
