"""`holdfast chaos --mount --check`: a program that survives, one whose data is wrong, and one that hangs."""

import os
import pathlib
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from devcluster import binary

WRITE = "dd if=/dev/zero of={mount}/data bs=64k count=4 oflag=sync"
CHECK = 'test "$HOLDFAST_RESULT" = failure || test "$(stat -c %s {mount}/data)" = 262144'


def expect(status, text, script, *options):
    with tempfile.TemporaryDirectory() as scratch:
        command = [binary(), "chaos", "--mount", "--rounds", "1", *options, "--", "sh", "-c", script]
        environment = os.environ | {"TMPDIR": scratch, "GREETING": "it's $here"}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600, check=False)
        output = done.stdout + done.stderr
        assert done.returncode == status and text in output, output
        assert not os.listdir(scratch) and scratch not in pathlib.Path("/proc/mounts").read_text()


def main():
    expect(0, "survived", WRITE, "--faults", "crash@write:2")
    swallowing = f"{WRITE} || true"
    expect(1, "reports success, but the check fails", swallowing, "--faults", "disk-full@write:2", "--check", CHECK)
    expect(1, "did not end within 5 s\n    it's $here", 'echo "$GREETING"; sleep 600', "--limit", "5")
    expect(1, "cannot be mounted", "true", "--mount-options", "no-such-option")


if __name__ == "__main__":
    main()
