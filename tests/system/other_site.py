"""The other site of a backup by `btrfs send`: a btrfs image behind an sshd of its own on loopback. Needs root."""

import os
import subprocess
from pathlib import Path

from .processes import free_ports, run
from .waiting import until


class OtherSite:
    def __init__(self, program, directory, exits, image_bytes, variables=()):
        self.program, self.directory, self.variables = program, directory, variables
        self.disk, self.keys = directory / "disk", directory / "authorized_keys"
        self.copies_directory = self.disk / "files"
        (self.port,) = free_ports(1)
        self.destination = f"ssh://root@127.0.0.1:{self.port}"
        self.sshd = None
        run("truncate", "--size", image_bytes, directory / "image")
        run("mkfs.btrfs", "-q", directory / "image")
        self.disk.mkdir()
        run("mount", "-o", "loop", directory / "image", self.disk)
        exits.callback((directory / "image").unlink)
        exits.callback(run, "umount", "--lazy", self.disk)
        exits.callback(self.stop)
        for key in ("host", "admin"):
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / key)
        self.keys.write_text((directory / "admin.pub").read_text())
        # The administrator's own logon, without root's files on this machine.
        options = f"-F none -i {directory}/admin -oUserKnownHostsFile={directory}/known -oStrictHostKeyChecking=no"
        (directory / "ssh").write_text(f'#!/bin/sh\nexec /usr/bin/ssh {options} "$@"\n')
        (directory / "ssh").chmod(0o755)
        self.administrator = os.environ | {"PATH": f"{directory}:{os.environ['PATH']}"}
        self.start()

    def start(self):
        settings = [f"ListenAddress=127.0.0.1:{self.port}", f"AuthorizedKeysFile={self.keys}", "StrictModes=no"]
        settings += ["PidFile=none", "UsePAM=no", "PasswordAuthentication=no", "Subsystem=sftp internal-sftp"]
        # The default key exchange and root's profile would take most of a test's CPU time.
        variables = [f"PATH={Path(self.program).parent}:/usr/sbin:/usr/bin:/sbin:/bin", f"HOME={self.directory}"]
        settings += ["KexAlgorithms=curve25519-sha256", f"SetEnv={' '.join([*variables, *self.variables])}"]
        Path("/run/sshd").mkdir(exist_ok=True)
        line = ["/usr/sbin/sshd", "-De", "-f", os.devnull, "-h", self.directory / "host"]
        with (self.directory / "sshd.log").open("w") as log:
            self.sshd = subprocess.Popen([*line, *(f"-o{it}" for it in settings)], stderr=log)
        until("sshd listens", lambda: "listening" in (self.directory / "sshd.log").read_text())

    def stop(self):
        self.sshd.terminate()
        self.sshd.wait()

    def lend(self, refusal, *options):
        """Runs the command that a refused restoration has printed."""
        key = refusal.split()[-1]
        run(
            self.program,
            "backup",
            "lend",
            self.copies_directory,
            "--key",
            key,
            "--authorized-keys",
            self.keys,
            *options,
        )

    def copies(self):
        return sorted(path.name for path in self.copies_directory.glob("2*"))
