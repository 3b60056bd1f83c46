"""`holdfast chaos` finds bugs, and passes nothing that it has not tested."""

import json
import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from ..conftest import REPOSITORY

LIST = "smbclient //{address}/{share} -p {port} -U {user}%{password} -c ls"
# The fault that shows each bug, and what chaos says.
BUGS = {
    "double_append": ("response-lost@write:2", '"journal" has 45 bytes instead of 36'),
    "ignored_close_error": ("disk-full@write:1", '"document" has 0 bytes instead of 36'),
    "lost_lock": ("handle-gone@write:1", '"counter" has 1 bytes instead of 2'),
    "skipped_write": ("crash@write:2", '"blocks" has another content'),
    "own_name_collision": ("response-lost@create:1", '"scan" has 0 bytes instead of 9'),
}


class ChaosRun:
    def __init__(self, program: Path, directory: Path, faults: str, command: list, *more: str, rounds: int = 1) -> None:
        junit = directory / "junit.xml"
        junit.write_text("<testsuite tests='1'><testcase/></testsuite>")
        options = ["--json", "--junit", junit, "--rounds", str(rounds), "--faults", faults, *more]
        environment = os.environ | {"PYTHONPATH": str(REPOSITORY / "tests/clients")}
        self.process = subprocess.run(
            [program, "chaos", *options, "--", *command], env=environment, capture_output=True, text=True
        )
        lines = [json.loads(line) for line in self.process.stdout.splitlines()]
        self.rounds, self.end = [line for line in lines if line["type"] == "round"], lines[-1]
        # The element that says why each test case has not passed.
        self.cases = [case[0].tag if len(case) else "passed" for case in ElementTree.parse(junit).getroot()]
        self.result = (self.process.returncode, self.end["verdict"], self.cases)


@pytest.mark.parametrize("bug", BUGS)
def test_a_bug_is_found_beside_a_log_and_its_repair_passes(program, tmp_path, bug):
    fault, finding = BUGS[bug]
    command = [sys.executable, Path(__file__).with_name("buggy_programs.py"), bug]
    buggy = ChaosRun(program, tmp_path, fault, [*command, "buggy"])
    assert buggy.result == (1, "failed", ["failure"]), buggy.process
    assert (buggy.rounds[0]["reason"], buggy.end["not_compared"]) == (f"reports success, but {finding}", ["log"])
    repaired = ChaosRun(program, tmp_path, fault, [*command, "repaired"])
    assert repaired.rounds[0]["interrupted"] == (bug != "ignored_close_error")
    assert repaired.result == (0, "passed", ["passed"]), repaired.process


def test_a_planned_stop_that_waits_for_the_command_says_so_and_can_be_made_to_cut_it_off(program, tmp_path):
    command = ["sh", "-c", LIST.replace("-c ls", f"-c 'put {__file__} copy'")]
    spared = ChaosRun(program, tmp_path, "restart@write:1", command)
    assert (spared.process.returncode, spared.rounds[0]["interrupted"]) == (0, False), spared.process
    assert "never interrupted" in (tmp_path / "junit.xml").read_text()
    cut_off = ChaosRun(program, tmp_path, "restart@write:1", command, "--drain-grace", "0")
    assert (cut_off.result, cut_off.rounds[0]["interrupted"]) == ((1, "failed", ["failure"]), True), cut_off.process
    assert "--drain-grace 0ms" in cut_off.rounds[0]["repeat"]


def test_a_run_in_which_no_fault_comes_is_not_decided(program, tmp_path):
    run = ChaosRun(program, tmp_path, "crash@write:1", LIST.split())
    assert run.result == (3, "not_decided", ["skipped", "error"]), run.process
    assert (run.rounds[0]["survived"], run.rounds[0]["skipped"]) == (False, True)


def test_a_round_without_its_fault_is_skipped(program, tmp_path):
    run = ChaosRun(program, tmp_path, "crash@write:1,slow@create:1", LIST.split(), rounds=2)
    assert (run.process.returncode, sorted(run.cases)) == (0, ["passed", "skipped"]), run.process


@pytest.mark.parametrize("command", ["false", "true", "no-such-program"])
def test_a_command_that_cannot_be_tested_is_an_error(program, tmp_path, command):
    assert ChaosRun(program, tmp_path, "crash", [command]).result == (1, "error", ["error"])
