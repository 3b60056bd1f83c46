"""CI's choice among the groups of slow steps."""

import os
import runpy
import subprocess
from types import SimpleNamespace

import pytest

from .conftest import REPOSITORY
from .processes import run

ci = SimpleNamespace(**runpy.run_path(str(REPOSITORY / ".ci/slow_groups.py")))
GROUPS = ci.read_groups()
# The default suite runs these, or the extended one, before any group.
PREPARATIONS = {"install", "install-extended", "programs"}
HOUR = 3600


def group(name, seconds=100, **fields):
    return ci.Group(name, [name], seconds, [f"src/{name}"], **fields)


def chosen(groups, changed, turn=0, seconds=1000, is_complete=True):
    """Each group takes all the time that it may."""
    ran = []

    def seconds_left():
        return seconds - sum(group.seconds for group in ran)

    candidates = ci.rank(groups, ci.History(changed, is_complete), turn)
    assert ci.run_groups(candidates, seconds_left, lambda group: ran.append(group) or True)
    return [group.name for group in ran]


def test_every_path_exists():
    paths = [path for group in GROUPS for path in (*group.paths, *group.required_by)]
    assert [path for path in paths if not (REPOSITORY / path).exists()] == []


def test_the_groups_have_exactly_the_slow_steps():
    rows = (line.split("|") for line in run(REPOSITORY / "tests/run", "list").splitlines())
    slow = {name for name, suites, _ in rows if "slow" in suites.split()}
    assert {step for group in GROUPS for step in group.steps} == slow - PREPARATIONS


def test_a_change_of_the_drbd_driver_meets_drbd_whatever_else_has_changed():
    driver = run("find", "server/mounter/src", "-path", "*drbd*", "-type", "f", cwd=REPOSITORY).split()
    assert driver
    others = [path for group in GROUPS for path in group.paths]
    for turn, file in enumerate(driver * len(GROUPS)):
        assert chosen(GROUPS, [*others, file], turn)[0] == "drbd"


def test_changed_groups_come_first_and_another_one_fills_up():
    groups = [group(name) for name in "abcd"]
    assert chosen(groups, ["src/c/file", "src/d"]) == ["c", "d"]
    assert [chosen(groups, ["src/c/file"], turn) for turn in range(3)] == [["c", "a"], ["c", "b"], ["c", "d"]]


def test_a_path_is_no_prefix_of_a_name():
    assert chosen([group(name) for name in "abc"], ["src/cc/file"]) == ["a", "b"]


@pytest.mark.parametrize("changed", [[], ["src/a", "src/b", "src/c"]], ids=["none", "all"])
def test_groups_of_one_rank_take_turns(changed):
    groups = [group(name) for name in "abc"]
    assert [chosen(groups, changed, turn) for turn in range(4)] == [["a", "b"], ["b", "c"], ["c", "a"], ["a", "b"]]


def test_a_group_that_does_not_fit_gives_way_and_is_named(capsys):
    groups = [group("a", 600), group("b", 600), group("c", 400)]
    assert chosen(groups, []) == ["a", "c"]
    assert "group b: NOT STARTED, because it may take 600 s, and 400 s are left" in capsys.readouterr().out
    assert chosen(groups, [], seconds=999) == ["a"]


def test_a_failed_group_fails_the_run_and_the_next_one_still_runs():
    ran = []
    candidates = ci.rank([group("a"), group("b")], ci.History([], True), 0)
    assert not ci.run_groups(candidates, lambda: 1000, lambda group: ran.append(group.name) or group.name == "b")
    assert ran == ["a", "b"]


def test_a_group_that_builds_a_release_needs_the_history():
    groups = [group("a", needs_history=True), group("b"), group("c")]
    assert chosen(groups, ["src/a"], is_complete=False) == ["b", "c"]


@pytest.fixture
def repository(tmp_path):
    """Has a commit of yesterday, and a push of two commits, of which the last one renames a file."""
    repository = tmp_path / "repository"
    run("git", "init", "--quiet", repository)
    for hour, change in [(0, "touch first"), (1, "echo text >old"), (24, "touch 'a b'"), (26, "mv old renamed")]:
        script = f"{change}; git add --all; git -c user.name=test -c user.email=test@example.org commit -m change"
        date = {"GIT_COMMITTER_DATE": f"{1_700_000_000 + hour * HOUR} +0000"}
        subprocess.run(["sh", "-ec", script], cwd=repository, env=os.environ | date, check=True)
    return repository


def test_recent_commits_are_counted_back_from_the_last_one(repository):
    assert ci.read_history(repository) == ci.History(["a b", "old", "renamed"], is_complete=True)


@pytest.mark.parametrize(("depth", "changed"), [(1, []), (2, ["old", "renamed"])])
def test_a_shallow_clone_knows_only_the_changes_between_its_commits(repository, tmp_path, depth, changed):
    run("git", "clone", f"--depth={depth}", repository.as_uri(), tmp_path / "clone")
    assert ci.read_history(tmp_path / "clone") == ci.History(changed, is_complete=False)


def test_sources_without_git_have_no_changes(tmp_path):
    assert ci.read_history(tmp_path) == ci.History([], is_complete=False)
