"""One step of the work on a tree in `holdfast-tests beside-samba`. Runs under the kernel of linux_client.py.

Prints the output of the step's program. The last line has its time in seconds, without boot and mount.
"""

import argparse
import pathlib
import subprocess
import sys
import time

SOURCE = pathlib.Path("/mnt/source")
SHARE = pathlib.Path("/mnt/share")
STEPS = {
    "copy in": ["cp", "--recursive", SOURCE],
    "walk": ["ls", "-l", "--recursive"],
    "read": ["diff", "--brief", "--recursive", SOURCE],
    "delete": ["rm", "--recursive"],
}


def run(*command: str | pathlib.Path) -> str:
    """The output of a program. If it fails, this script exits with its messages on one line."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode:
        sys.exit(f"{command[0]} exits with {done.returncode}: {' '.join(done.stdout.splitlines()[-3:])}")
    return done.stdout


def mount(kind: str, device: str, directory: pathlib.Path, options: str) -> None:
    directory.mkdir()
    run("mount", "-t", kind, device, directory, "-o", options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("share", help="//SERVER/SHARE")
    parser.add_argument("options", help="of the mount")
    parser.add_argument("source", help="the host's directory with the tree")
    parser.add_argument("name", help="of the copy in the share")
    parser.add_argument("step", choices=STEPS)
    arguments = parser.parse_args()
    command = STEPS[arguments.step]
    if SOURCE in command:
        # A copy in memory, so that the time does not include the slow access to the host's files.
        host_directory = pathlib.Path("/mnt/host")
        mount("hostfs", "none", host_directory, f"ro,{arguments.source}")
        run("cp", "--recursive", host_directory, SOURCE)
    mount("cifs", arguments.share, SHARE, arguments.options)
    started_at = time.monotonic()
    output = run(*command, SHARE / arguments.name)
    print(f"{output}{time.monotonic() - started_at}")


if __name__ == "__main__":
    main()
