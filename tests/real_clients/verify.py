"""`holdfast verify` judges real nodes: saved dialogues, random histories, and a failover."""

import os
import pathlib
import re
import signal
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from administration import holdfast
from devcluster import DevCluster, binary
from runner import check, run_each
from smbtools import Smbclient

DIALOGUES = sorted((pathlib.Path(__file__).parent / "dialogues").glob("*.txt"))
ORDINARY_SHARE = "ordinary"
VIOLATED = 1
NOT_DECIDED = 3


def start(cluster, *options):
    nodes = ",".join(f"{cluster.address(node)}:{cluster.port}" for node in range(1, cluster.count + 1))
    command = [binary(), "verify", f"//{nodes}/{cluster.share}", "--user", cluster.user, *options]
    process = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    process.stdin.write(cluster.password + "\n")
    process.stdin.flush()
    return process


def finish(process, *statuses):
    output = process.communicate(timeout=600)[0]
    check(process.returncode in statuses, f"exit status {process.returncode}:\n{output}")
    return output


def leftovers(cluster):
    # Unlike rglob, os.walk skips a directory that a node moves meanwhile.
    paths = (pathlib.Path(path) for path, _, _ in os.walk(cluster.dir / "cluster" / "volume"))
    return [path for path in paths if path.name.startswith("holdfast-verify-")]


def saved_dialogues_pass(cluster):
    output = finish(start(cluster, *(word for path in DIALOGUES for word in ("--dialogue", path))), 0)
    check(f"{len(DIALOGUES)} histories passed" in output and "offers every feature" in output, output)
    check(not leftovers(cluster), "its directory remains")


def random_histories_pass_on_both_kinds_of_share(cluster):
    options = ["--second-share", ORDINARY_SHARE, "--mode", "stepwise", "--seed", "1", "--histories", "12"]
    # A busy machine can leave single histories undecided.
    output = finish(start(cluster, *options, "--jobs", "2"), 0, NOT_DECIDED)
    check(re.search(r": [1-9]\d* histories passed", output), output)


def random_histories_pass_beside_a_scale_out_share(cluster):
    holdfast(cluster, "share", "add", "vms", "--path=", "--scale-out")
    options = ["--second-share", "vms", "--mode", "stepwise", "--seed", "1", "--histories", "6"]
    output = finish(start(cluster, *options, "--jobs", "2"), 0, NOT_DECIDED)
    check(re.search(r": [1-9]\d* histories passed", output), output)


def random_histories_pass_beside_a_nested_share(cluster):
    Smbclient.of(cluster, 1).do("mkdir inner")
    holdfast(cluster, "share", "add", "inner", "--path", "inner", "--not-continuously-available")
    options = ["--second-share", "inner", "--directory", "inner", "--without", "streams,oplocks", "--histories", "4"]
    check("has other files" in finish(start(cluster, *options), NOT_DECIDED), "the share is taken as not nested")
    output = finish(start(cluster, *options, "--nested", "--mode", "stepwise", "--seed", "1"), 0, NOT_DECIDED)
    check(re.search(r": [1-9]\d* histories passed", output), output)


def start_paused(cluster, before, after, *options):
    """Plays a dialogue with a pause in it. Returns in that pause, with the file "b", which `before` must create."""
    dialogue = cluster.dir / "paused.txt"
    signal_step = "c0 h9 create z access=r share=rwd"
    dialogue.write_text("\n".join(["c0 logon node=0 share=0", *before, signal_step, "pause 5000000us", *after]))
    older = set(leftovers(cluster))
    process = start(cluster, "--dialogue", dialogue, *options)
    while process.poll() is None:
        for directory in set(leftovers(cluster)) - older:
            if (directory / "0" / "z").exists():
                return process, directory / "0" / "b"
        time.sleep(0.02)
    raise AssertionError(process.stdout.read())


def a_change_behind_the_servers_back_is_a_violation(cluster):
    process, file = start_paused(cluster, ["c0 h1 create b access=w share=rwd"], ["c0 h2 stat b"])
    file.write_bytes(b"x")
    output = finish(process, VIOLATED)
    check("VIOLATION" in output and "the model has: c0 h2 stat: SUCCESS size=0" in output, output)


def wrong_answers_are_saved_and_do_not_end_a_run_that_keeps_going(cluster):
    saved = cluster.dir / "dialogues"
    older = set(leftovers(cluster))
    process = start(
        cluster, "--mode", "stepwise", "--seed", "1", "--histories", "2", "--jobs", "1", "--keep-going", saved
    )
    # Each history ends with a listing, which then has a name that no client has created.
    untouched = ["0", "1"]
    while untouched and process.poll() is None:
        for directory in set(leftovers(cluster)) - older:
            if (directory / untouched[0]).exists():
                (directory / untouched.pop(0) / "intruder").touch()
        time.sleep(0.02)
    output = finish(process, VIOLATED)
    check("Violated, in 2 histories" in output, output)
    dialogues = [path.read_text() for path in saved.iterdir()]
    check(len(dialogues) == 2 and all("VIOLATION" in text for text in dialogues), dialogues)


def a_directory_that_is_not_empty_is_refused(cluster):
    Smbclient.of(cluster, 1).do("mkdir used", r"mkdir used\kept")
    output = finish(start(cluster, "--directory", "used"), NOT_DECIDED)
    check('"used" is not empty' in output, output)
    finish(start(cluster, "--directory", "used/kept", "--dialogue", DIALOGUES[0]), 0)


def clients_reclaim_their_opens_when_a_node_is_killed(cluster):
    before = ["c0 h1 create b access=rw share=r persistent", "c0 h1 write 0..2 7", "c0 h1 lock 0..1"]
    after = ["c1 logon node=2 share=0", "c1 h2 open b access=r share=rwd", "c1 h2 read 0..1", "c0 h1 read 0..2"]
    process, _ = start_paused(cluster, before, after, "--failures")
    os.kill(cluster.pid(1), signal.SIGKILL)
    output = finish(process, 0)
    check(" 0 connections failed" not in output, output)


def main():
    with DevCluster() as cluster:
        add = ["share", "add", ORDINARY_SHARE, "--path=", "--not-continuously-available"]
        add += ["--node-dir", cluster.node_dir(1)]
        subprocess.run([binary(), *add], check=True, stdout=subprocess.DEVNULL)
        tests = [
            saved_dialogues_pass,
            a_change_behind_the_servers_back_is_a_violation,
            wrong_answers_are_saved_and_do_not_end_a_run_that_keeps_going,
            a_directory_that_is_not_empty_is_refused,
            random_histories_pass_on_both_kinds_of_share,
            random_histories_pass_beside_a_scale_out_share,
            random_histories_pass_beside_a_nested_share,
            clients_reclaim_their_opens_when_a_node_is_killed,
        ]
        return run_each(tests, cluster, cluster) > 0


if __name__ == "__main__":
    sys.exit(main())
