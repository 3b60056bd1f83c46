"""A command that runs on a host while the case goes on, and that can be interrupted."""

import itertools
import re
import shlex

from ..waiting import wait_until
from . import timeline
from .host import Host

OUTPUT_LIMIT = 240
NUMBERS = itertools.count()


class BackgroundCommand:
    def __init__(self, host: Host, command: str) -> None:
        self.host, self.command = host, command
        self.unit = f"command{next(NUMBERS)}"
        script = f"exec >/run/{self.unit} 2>&1; {command}; echo exit status $?"
        host.run(f"systemd-run --quiet --unit {self.unit} sh -c {shlex.quote(script)}")

    def output(self) -> str:
        answer = self.host.ask(f"cat /run/{self.unit}")
        return answer.output if answer else ""

    def await_output(self, pattern: str) -> str:
        """Returns all output so far."""

        def matching() -> str | None:
            output = self.output()
            if re.search(pattern, output):
                return output
            assert "exit status" not in output.rpartition("\n")[2], f"`{self.command}` has ended:\n{output}"
            return None

        try:
            return wait_until(f"`{self.command}` prints {pattern}", matching, OUTPUT_LIMIT, 0.5)
        finally:
            timeline.info("%s: `%s` has printed:\n%s", self.host.name, self.command, self.output())

    def await_success(self) -> str:
        return self.await_output(r"exit status 0\Z")

    def interrupt_at(self, pattern: str) -> str:
        output = self.await_output(pattern)
        self.host.attempt(f"systemctl kill --signal=KILL {self.unit}")
        return output


def prepare_interruption(host: Host, program: str, word: str) -> None:
    """Whoever next calls the program with this argument is killed right after that call."""
    stand_in = f"""#!/bin/sh
$(PATH=/usr/sbin:/usr/bin; command -v {program}) "$@" || exit
case " $* " in *" {word} "*) rm /usr/local/sbin/{program}; sync /usr/local/sbin; kill -KILL $PPID ;; esac
"""
    host.write_file(f"/usr/local/sbin/{program}", stand_in.encode(), "755")


def interrupt_at_call(host: Host, command: str, program: str, word: str) -> None:
    prepare_interruption(host, program, word)
    assert host.attempt(command).status == 137, f"`{command}` was not interrupted"
