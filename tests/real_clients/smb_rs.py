"""smb-rs, a client in Rust that shares no code with Holdfast, at two nodes of a cluster."""
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

import smb_rs_program
from devcluster import DevCluster


def main():
    smb_rs_program.build()
    with DevCluster() as cluster:
        # The program runs each dialect signed, and then encrypted.
        cluster.set_encryption("marked-shares")
        smb_rs_program.run(cluster, "both", cluster.address(1), cluster.address(2))
    print("smb-rs: all passed")


if __name__ == "__main__":
    main()
