"""Samba's protocol suite, smbtorture, against a cluster of its own.

Each test is a process with a limit, on an empty share. A table tells for each suite how many passed,
failed, were skipped (smbtorture finds nothing to judge) or ended in an error. What may fail stands
in expected_failures.txt, each with its reason; a test that fails and is not listed is wrong, and so
is one that is listed and passes.

    run.py                                  every suite that judges a server
    run.py --suite create --suite lease     two of them
    run.py --suite create.blob --logs DIR   one test, and what smbtorture said
    run.py --short                          what tests/run extended does
    run.py --kerberos --suite session       logons with tickets of an MIT KDC; needs root
    run.py --across-nodes                   each new connection goes to the next node
    run.py --can-lose-channels              the program was built with `--features smbtorture`: channels
                                            fail at a word to the server, and no packet filter is used
"""
import argparse
import collections
import concurrent.futures
import contextlib
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "clients")]

import kerberos
from devcluster import DevCluster, binary
from spreader import Spreader

# What smbtorture has under "smb2." that gives no verdict on a server, and why.
LEFT_OUT = {
    "bench": "measures", "maxfid": "measures", "scan": "lists what a server knows",
    "check-sharemode": "a tool", "hold-oplock": "a tool", "hold-sharemode": "a tool",
    "secleak": "watches the memory of a local process", "samba3misc": "needs the server's files",
    "kernel-oplocks": "needs the server's files", "notify-inotify": "needs the server's files",
    "ea": "needs the name of a Samba attribute", "session-require-signing": "needs another server",
    "change_notify_disabled": "needs another server", "create_no_streams": "needs another server",
    "async_dosmode": "needs another server", "aio_delay": "needs another server",
    "acls_non_canonical": "needs another server", "dosmode": "needs another server",
    "set-sparse-ioctl": "needs a file", "zero-data-ioctl": "needs a file",
    "twrp": "needs a snapshot",
}
OPTIONS = [
    "--option=torture:user2name=second", "--option=torture:user2password=pass2",
    # SYNCHRONIZE alone is an access like any other ([MS-SMB2] 2.2.13.1.1 <49>).
    "--option=torture:win7=yes",
]
# What cuts a connection without closing it.
PACKET_FILTER = shutil.which("iptables") if os.geteuid() == 0 else None
FILTERING = ["--option=torture:use_iptables=yes", f"--option=torture:iptables_command={PACKET_FILTER}"]
# These cut connections: by one chain of rules, so one after the other, and not without it.
CUTS = re.compile(r"smb2\.(multichannel\.(leases|oplocks)|replay\.dhv2-pending3|oplock\.batch22b)")
NODE_ENDED = "a node ended meanwhile"
# These run with the default. Other suites judge signatures, or expect a status for a session that has ended, whose
# encrypted request ends the connection ([MS-SMB2] 3.3.5.2.1.1).
ENCRYPTED_SUITES = {"create", "sharemode", "deny", "rename", "read"}
# Quick, and about what clients do all day.
SHORT = ["connect", "create", "sharemode", "deny", "rename", "read"]


class Expected:
    """expected_failures.txt: lines «TEST: REASON», and sections «[one node]», «[across nodes]»,
    «[plain build]» and «[shared extents]» for what fails only there."""

    def __init__(self, across, plain, shared):
        self.reasons, counts = {}, True
        for number, line in enumerate((HERE / "expected_failures.txt").read_text().splitlines(), 1):
            line = line.strip()
            if not line or line.startswith("#"):
                continue
            if line.startswith("["):
                counts = {
                    "[one node]": not across, "[across nodes]": across, "[plain build]": plain, "[shared extents]": shared,
                }[line]
                continue
            test, colon, reason = line.partition(": ")
            if not colon or not reason.strip() or test in self.reasons:
                raise SystemExit(f"expected_failures.txt:{number}: not «TEST: REASON», or twice there")
            if counts:
                self.reasons[test] = reason


class Result:
    """How a test ended: pass, fail, skip or error; why; how long it took."""

    def __init__(self, test, verdict, why, seconds):
        self.test, self.verdict, self.why, self.seconds = test, verdict, why, seconds

    def complaint(self, expected):
        """What is wrong with it, if anything."""
        listed = expected.reasons.get(self.test)
        if self.verdict in ("fail", "error") and listed is None:
            return f"{self.verdict}: {self.why}"
        if self.verdict in ("pass", "skip") and listed is not None:
            return f"{self.verdict}, but it is listed as failing: {listed}"
        return None


def short_name(test):
    """smbtorture repeats the last part of most names: smb2.create.blob.blob."""
    parts = test.split(".")
    return ".".join(parts[:-1] if parts[-1] == parts[-2] else parts)


def all_tests():
    """Short name to smbtorture's, in its order."""
    told = subprocess.run(["smbtorture", "--list"], check=False, capture_output=True, text=True, timeout=60)
    names = [line for line in told.stdout.splitlines() if line.startswith("smb2.")]
    if not names:
        raise SystemExit(f"`smbtorture --list` lists nothing:\n{told.stderr}")
    return {short_name(name): name for name in names}


def suite(test):
    return test.split(".")[1]


def chosen(tests, wanted):
    if not wanted:
        return [test for test in tests if suite(test) not in LEFT_OUT]
    found = []
    for name in wanted:
        name = "smb2." + name.removeprefix("smb2.")
        named = [test for test in tests if test == name or test.startswith(name + ".")]
        if not named:
            raise SystemExit(f"no test is called {name}; smbtorture --list shows all")
        found += [test for test in named if test not in found]
    return found


def verdict(text):
    """What smbtorture's report says, and the first complaint in it."""
    kinds = re.findall(r"^(success|failure|skip|error): ", text, re.MULTILINE)
    said = re.search(r"^(?:failure|error|skip): [^\n]*\[\n(.*?)^\]", text, re.MULTILINE | re.DOTALL)
    why = " ".join(said.group(1).split()) if said else ""
    for kind, name in (("error", "error"), ("failure", "fail"), ("success", "pass"), ("skip", "skip")):
        if kind in kinds:
            return name, why
    return "error", "no verdict: " + " ".join(text.split()[-30:])


def heal():
    """Takes back what smbtorture had the packet filter drop: that stays when a test is killed."""
    if not PACKET_FILTER:
        return
    call = [PACKET_FILTER, "--wait"]
    rules = subprocess.run([*call, "-S"], check=False, capture_output=True, text=True, timeout=60).stdout
    chains = re.findall(r"^-N (SMBTORTURE_.+)$", rules, re.MULTILINE)
    changes = [("-D", *jump.split()) for jump in re.findall(r"^-A (OUTPUT -j SMBTORTURE_.+)$", rules, re.MULTILINE)]
    # Emptied first: a chain that another one leads to cannot be deleted.
    changes += [(change, chain) for change in ("-F", "-X") for chain in chains]
    for change in changes:
        subprocess.run([*call, *change], timeout=60, check=True)


class Runner:
    def __init__(self, cluster, arguments, where):
        self.cluster, self.limit, self.where = cluster, arguments.limit, where
        self.filtering = [] if arguments.can_lose_channels or not PACKET_FILTER else FILTERING
        self.packet_filter = threading.Lock()
        self.loaded = arguments.loaded
        self.logon = ["--use-kerberos=required", f"--realm={kerberos.REALM}"] if arguments.kerberos else []
        self.logs = pathlib.Path(arguments.logs or cluster.dir / "smbtorture")
        self.logs.mkdir(parents=True, exist_ok=True)
        self.pids = self.nodes()

    def nodes(self):
        return [self.cluster.pid(node) for node in range(1, self.cluster.count + 1)]

    def holdfast(self, *words, given=None):
        call = [str(binary()), *words, "--node-dir", str(self.cluster.node_dir(1))]
        subprocess.run(call, input=given, capture_output=True, text=True, timeout=60, check=True)

    def run(self, number, test, full):
        result = self.run_once(number, test, full)
        if self.loaded and result.why.startswith(NODE_ENDED):
            # On a busy machine a node may miss its renewals, whatever it is asked.
            print(f"{test}: {NODE_ENDED}; once more", flush=True)
            result = self.run_once(f"{number}b", test, full)
        return result

    def run_once(self, number, test, full):
        if not self.filtering or not CUTS.match(test):
            return self.run_now(number, test, full)
        with self.packet_filter:
            try:
                return self.run_now(number, test, full)
            finally:
                heal()

    def run_now(self, number, test, full):
        """One test on a share of its own: what another left behind is none of its business."""
        share, pids = f"t{number}", self.pids
        (self.cluster.dir / "cluster" / "volume" / share).mkdir()
        self.holdfast("share", "add", share, "--path", share, "--not-continuously-available")
        host, port = self.where
        begun = time.monotonic()
        log = self.logs / (re.sub(r"[^\w.-]", "_", test) + ".log")
        with open(log, "wb") as screen:
            process = subprocess.Popen(
                ["smbtorture", f"//{host}/{share}", "-p", str(port), "-s", "/dev/null",
                 "-U", f"{self.cluster.user}%{self.cluster.password}", *self.logon,
                 *OPTIONS, *self.filtering, full],
                stdout=screen, stderr=screen, stdin=subprocess.DEVNULL, start_new_session=True,
                # It makes itself a folder where it runs, and leaves it there when it is ended.
                cwd=self.cluster.dir,
            )
            try:
                process.wait(self.limit)
                found, why = verdict(log.read_text(errors="replace"))
            except subprocess.TimeoutExpired:
                found, why = "error", f"no end after {self.limit} s"
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()
        seconds = time.monotonic() - begun
        if self.loaded:
            # A node that has ended is known by its next life.
            self.cluster.wait_all()
        if self.nodes() != pids:
            self.pids = self.nodes()
            found, why = "error", f"{NODE_ENDED}. {why}"
        return Result(test, found, why, seconds)


def report(results, expected):
    """The table, and what is wrong."""
    suites = collections.OrderedDict()
    for result in results:
        suites.setdefault(suite(result.test), []).append(result)
    kinds = ("pass", "fail", "skip", "error")
    print(f"{'suite':24}" + "".join(f"{kind:>6}" for kind in kinds) + " seconds")
    for name, its in [*suites.items(), ("all", results)]:
        counts = collections.Counter(result.verdict for result in its)
        seconds = sum(result.seconds for result in its)
        print(f"{name:24}" + "".join(f"{counts[kind]:6}" for kind in kinds) + f"{seconds:8.1f}")
    wrong = [(result.test, result.complaint(expected)) for result in results]
    wrong = [(test, complaint) for test, complaint in wrong if complaint]
    for test, complaint in wrong:
        print(f"{test}: {complaint}")
    return wrong


def realm_of_users(stack):
    """An MIT KDC with the users of the tests. The server's name leads to node 1."""
    scratch = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-kdc-")))
    kerberos.replace_file("/etc/hosts", scratch / "hosts", f"127.0.0.1 localhost {kerberos.SERVER}\n")
    realm = kerberos.MitKdc(scratch)
    stack.callback(realm.stop)
    realm.admin("addprinc -pw pass2 second")
    os.environ["KRB5_CONFIG"] = realm.env["KRB5_CONFIG"]
    return realm


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--suite", action="append", metavar="NAME", help="a suite, or a test of one")
    parser.add_argument("--short", action="store_true", help=f"only {', '.join(SHORT)}")
    parser.add_argument("--kerberos", action="store_true", help="log on with tickets")
    parser.add_argument("--across-nodes", action="store_true", help="spread connections over the nodes")
    parser.add_argument("--can-lose-channels", action="store_true", help="built with --features smbtorture")
    parser.add_argument("--shared-extents", action="store_true", help="temporary files lie on XFS or btrfs")
    parser.add_argument("--limit", type=float, default=300, metavar="SECONDS", help="for each test")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="tests at the same time")
    parser.add_argument("--loaded", action="store_true", help="the machine is busy: repeat a test that lost a node")
    parser.add_argument("--logs", metavar="DIR", help="keep what smbtorture said")
    arguments = parser.parse_args()
    tests, expected = all_tests(), Expected(
        arguments.across_nodes, not arguments.can_lose_channels, arguments.shared_extents
    )
    unknown = expected.reasons.keys() - tests.keys()
    if unknown:
        raise SystemExit(f"expected_failures.txt lists what is no test: {sorted(unknown)}")
    wanted = chosen(tests, SHORT if arguments.short else arguments.suite)
    if not PACKET_FILTER and not arguments.can_lose_channels:
        left_out = [test for test in wanted if CUTS.match(test)]
        wanted = [test for test in wanted if test not in left_out]
        print(f"without iptables, or not as root: {len(left_out)} tests that cut connections are left out")
    if arguments.kerberos:
        kerberos.enter_own_host()
    heal()
    with contextlib.ExitStack() as stack:
        realm = realm_of_users(stack) if arguments.kerberos else None
        cluster = stack.enter_context(DevCluster())
        nodes = [(cluster.address(node), cluster.port) for node in range(1, cluster.count + 1)]
        where = Spreader(nodes).address if arguments.across_nodes else nodes[0]
        runner = Runner(cluster, arguments, where)
        runner.holdfast("user", "add", "second", given="pass2\n")
        # A share that smb2.acls.ACCESSBASED asks for by this name.
        (cluster.dir / "cluster" / "volume" / "hideunread").mkdir()
        runner.holdfast("share", "add", "hideunread", "--path", "hideunread", "--not-continuously-available")
        runner.holdfast("share", "set", "hideunread", "--hide-unreadable")
        if realm:
            runner.holdfast("domain", "keytab", str(realm.keytab()), "--map-names")
            runner.where = kerberos.SERVER, cluster.port
        results = []
        for rule, encrypts in (("desired", True), ("marked-shares", False)):
            cluster.set_encryption(rule)
            numbered = [(at, test) for at, test in enumerate(wanted) if (suite(test) in ENCRYPTED_SUITES) == encrypts]
            with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
                running = [pool.submit(runner.run, at, test, tests[test]) for at, test in numbered]
                results += [test.result() for test in running]
    wrong = report(results, expected)
    print(f"{len(results)} tests, {len(wrong)} not as expected")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
