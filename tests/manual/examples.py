"""Runs the examples of the manual that show their output, and compares it.

An example is a `console` block. Its lines that begin with `$ holdfast` run on a terminal, against node 1 of
`holdfast dev`, in the order of docs/SUMMARY.md. Numbers, ids and the widths of columns may differ.

The examples of `TASK_PAGES` need other users and shares. tests/system/test_manual.py runs them.
"""

import os
import pathlib
import re
import shlex
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import ROOT, DevCluster, binary
from runner import check, new_client

DOCS = ROOT / "docs"
TASK_PAGES = ("shares.md", "users.md", "access.md", "files.md", "certificates.md")
# A build outside a clone has the commit "unknown".
VARYING = re.compile(r"(?<=commit )\w+|\b[0-9a-f-]*[0-9][0-9a-f-]*\b|\b[a-f]{8}\b")


class ExampleCluster(DevCluster):
    user, share = "jane", "projects"


def examples():
    """The page, the command and the output of each example."""
    for page in re.findall(r"\]\((.+\.md)\)", (DOCS / "SUMMARY.md").read_text()):
        if page in TASK_PAGES:
            continue
        for block in re.findall(r"^```console\n(.*?)^```$", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL):
            for command, output in re.findall(r"^\$ holdfast (.*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE):
                yield page, command, output


def run_on_terminal(cluster, command):
    """What the command prints. Lists have headings only on a terminal."""
    line = shlex.join([str(binary()), *shlex.split(command, comments=True)])
    done = subprocess.run(
        ["script", "--quiet", "--command", line, "/dev/null"],
        env=os.environ | {"HOLDFAST_CONFIG": str(cluster.node_dir(1) / "node.toml"), "NO_COLOR": "1"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return done.stdout


def shape(output):
    return [VARYING.sub("N", line).split() for line in output.splitlines()]


def main():
    all_examples = list(examples())
    check(all_examples, "the manual has no example with output")
    with ExampleCluster() as cluster:
        # The file that the examples ask about.
        handle = new_client(cluster, 2).open("plan.odt", lease=0, share=0)
        differences = []
        for page, command, shown in all_examples:
            printed = run_on_terminal(cluster, command)
            if shape(printed) != shape(shown):
                differences.append(f"docs/{page} shows:\n{shown}but `holdfast {command}` prints:\n{printed}")
        handle.close()
    print(*differences, f"{len(all_examples) - len(differences)} passed, {len(differences)} failed", sep="\n")
    sys.exit(bool(differences))


if __name__ == "__main__":
    main()
