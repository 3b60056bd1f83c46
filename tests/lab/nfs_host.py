"""Runs in the kernel of a host of kernel_lab.py: exports a file system by NFS, or mounts it."""

import argparse
import os
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "linux_client"))

import nfs

MOUNT_POINT = "/srv/holdfast"


def serve() -> None:
    # A disk this small would get blocks of 1 KiB, and ext4 keeps all extended attributes of a file in one block.
    os.environ["MKE2FS_DEVICE_SECTSIZE"] = "4096"
    nfs.serve_files()


def mount(server: str) -> None:
    command = ["mount.nfs4", f"{server}:/", MOUNT_POINT, "-o", nfs.OPTIONS]
    nfs.until("the NFS server answers", lambda: nfs.run(*command, check=False).returncode == 0)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", help="of this host")
    parser.add_argument("server", help="address of the NFS server, which may be this host")
    arguments = parser.parse_args()
    if "User Mode Linux" not in pathlib.Path("/proc/cpuinfo").read_text():
        sys.exit("this is no user-mode kernel")
    nfs.prepare_host(arguments.address)
    if arguments.address == arguments.server:
        serve()
    else:
        mount(arguments.server)


if __name__ == "__main__":
    main()
