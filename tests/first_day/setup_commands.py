"""Runs `holdfast setup` and `holdfast join` on the hosts of a test, which may have no systemd."""

import concurrent.futures
import re


def install_systemctl(host):
    """A `systemctl` that only leaves a file, upon which the test starts the unit. It fails while `refuse` exists."""
    stub = host.file("/usr/local/bin/systemctl")
    stub.write_text("#!/bin/sh\n[ ! -e /run/service/refuse ] && touch /run/service/enabled\n")
    stub.chmod(0o755)


def is_start_due(host):
    return not host.service and (host.folder / "service/enabled").exists()


def supervised(work, supervise):
    """Runs `work`, and meanwhile calls `supervise` again and again."""
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        result = pool.submit(work)
        while not concurrent.futures.wait([result], timeout=0.05).done:
            supervise()
        return result.result()


def run_setup_command(host, line, supervise, answer=None):
    """Returns the output. `doctor` may only find fault with this machine's disk and load."""
    done = supervised(lambda: host.run(f"{line} --yes", answer, check=False), supervise)
    failed = re.findall(r"^FAIL +(.*?) {2,}", done.stdout, re.MULTILINE)
    output = done.stdout + done.stderr
    assert "is set up and running" in output and done.returncode == bool(failed), output
    assert not any(check.startswith(("volume", "fence", "quorum")) for check in failed), output
    return done.stdout


def join_lines(output):
    """The command for each host, by the host's address."""
    return dict(re.findall(r"^On (\S+), as root:\n  (.*)$", output, re.MULTILINE))
