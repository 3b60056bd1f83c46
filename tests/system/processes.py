"""Programs of this machine that a test runs."""

import contextlib
import socket
import subprocess


def run(*command, **options) -> str:
    """The output of a command that must succeed."""
    result = subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)
    assert result.returncode == 0, result.stderr
    return result.stdout


def spawn(exits: contextlib.ExitStack, command: list, **options) -> subprocess.Popen:
    """Starts a process that is killed when `exits` closes."""
    process = exits.enter_context(subprocess.Popen([str(word) for word in command], **options))
    exits.callback(process.kill)
    return process


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("", 0))).getsockname()[1] for _ in range(count)]
