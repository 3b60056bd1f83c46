"""One of three hosts backs CephFS up from a snapshot, and restores a folder. Takes root."""

import json
import shutil
import sys
import time

from cephfs_lab import open_lab

# isort: split
from first_day import said

DOCUMENTS = "/srv/holdfast/archive/documents"
PATIENCE_SECONDS = 120


def main() -> int:
    with open_lab() as lab:
        first, second, _ = lab.hosts
        lab.await_health()
        for host in lab.hosts:
            host.file("/usr/local/bin").mkdir(parents=True, exist_ok=True)
            shutil.copy(shutil.which("restic"), host.file("/usr/local/bin/restic"))
        first.run(f"""set -e; holdfast share add archive --path archive --create-directory
            mkdir {DOCUMENTS}; cd {DOCUMENTS}; echo old >plan; head --bytes 20M /dev/urandom >large
            chown -R holdfast: .; sync --file-system .
            holdfast backup set /root/repository --every 1h --limit-rate 4MiB --recovery-key /root/key --yes""")
        # The rate keeps restic from reaching the end before the change.
        first.run(f"""set -e; holdfast backup run &
            until [ -d /srv/holdfast/.snap/holdfast-backup ]; do sleep 0.1; done
            sleep 1; echo new >{DOCUMENTS}/plan; wait $!""")
        assert "holdfast-backup" not in first.run("ls /srv/holdfast/.snap").stdout
        said("a copy is made from a snapshot, and proved")

        first.run("holdfast restore archive documents --backup latest --yes")
        assert second.run(f"cat {DOCUMENTS}/plan").stdout == "old\n"
        said("its folder is restored")

        first.run("holdfast backup set /root/repository --every 5s --yes")
        deadline = time.monotonic() + PATIENCE_SECONDS
        while len(json.loads(first.run("holdfast backup list --json").stdout)) < 4:
            assert time.monotonic() < deadline, "the schedule makes no copies"
            # Only the first host has the repository, so the attempt of another one would fail.
            assert "FAILED" not in second.run("holdfast status || true").stdout
            time.sleep(1)
        said("the first host makes the scheduled copies")
    return 0


if __name__ == "__main__":
    sys.exit(main())
