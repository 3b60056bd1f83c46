"""Scripts and settings files of release 0.5.0 give the same shares, or a refusal that names the option which does."""

import json
import shlex

import pytest

from ..cluster import Cluster
from .old_cluster import program_of

pytestmark = pytest.mark.slow

# Each command of the script, and the option that it needs now.
SCRIPT = [
    ("share add plans --path plans --create-directory --encrypt", ""),
    ("share add deep --path a/b --create-directory --size-limit 4EiB", ""),
    ("share add old --path existing", ""),
    ("share add inner --path plans/inner --create-directory", "--allow-overlap"),
    ("share add all --encrypt --allow-overlap", "--path /"),
    ("share set old --read-only", ""),
]


def shares_of(cluster: Cluster) -> dict[str, tuple]:
    listed = json.loads(cluster.administer(1, "share", "list", "--json").stdout)
    return {share["name"]: (share["path"].strip("/"), share["encrypt"], share["read_only"]) for share in listed}


@pytest.fixture
def new_node(new_cluster):
    def new_node(program=None) -> Cluster:
        cluster = new_cluster(nodes=(1,))
        cluster.programs[1] = program or cluster.programs[1]
        for directory in ("existing", "unshared"):
            (cluster.volume / directory).mkdir()
        cluster.create()
        return cluster

    return new_node


@pytest.mark.parametrize("release", ["0.5"])
def test_a_script_and_its_export_keep_their_meaning(release, new_node):
    old, new = new_node(program_of(release)), new_node()
    for line, option in SCRIPT:
        words = shlex.split(line)
        old.administer(1, *(word for word in words if word != "--allow-overlap"))
        if option:
            refusal = new.run(1, *words)
            assert refusal.returncode == 1 and option in refusal.stderr, refusal
        new.administer(1, *words, *option.split())
    assert shares_of(new) == shares_of(old)

    file = old.directory / "settings.toml"
    old.administer(1, "cluster", "export", file)
    restored = new_node()
    assert 'there is no directory "plans"' in restored.run(1, "cluster", "import", file, "--yes").stderr
    for directory in ("plans/inner", "a/b"):
        (restored.volume / directory).mkdir(parents=True)
    assert "allow_overlap = true" in restored.run(1, "apply", file, "--yes").stderr
    restored.administer(1, "cluster", "import", file, "--yes")
    assert shares_of(restored) == shares_of(old)
    assert "No changes" in restored.administer(1, "apply", file, "--yes").stdout
