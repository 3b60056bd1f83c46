"""Hosts of a site that boot a real systemd, with `systemd-nspawn`."""

import pathlib
import subprocess

from first_day import FLOATING, manual
from hosts import Host, run, until

# Each systemd needs a control group of its own, whose name is $1.
BOOT = """
set -e
mkdir -p /run/systemd
mount -t tmpfs tmpfs /run/systemd
mkdir "/sys/fs/cgroup/$1"
echo $$ >"/sys/fs/cgroup/$1/cgroup.procs"
shift
exec "$@"
"""


def mount_control_groups():
    """Replaces the hierarchies of either version by the unified one, in this process's own namespace of mounts."""
    run("umount", "--lazy", "/sys/fs/cgroup")
    run("mount", "-t", "cgroup2", "cgroup2", "/sys/fs/cgroup")


class ContainerHost(Host):
    def __init__(self, site, number, package):
        self.package, self.boots = package, 0
        super().__init__(site, number)

    def power_on(self):
        root = self.folder / "root"
        if not self.boots:
            layers = f"lowerdir={self.site.lower},upperdir={self.folder}/upper,workdir={self.folder}/work"
            run("mount", "-t", "overlay", "overlay", "-o", layers, root)
            (root / "etc/hostname").write_text(f"{self.name}\n")
            (root / "etc/machine-id").write_text(f"{self.number:032x}\n")
        self.boots += 1
        self.group = f"{self.site.scratch.parent.name}-{self.name}-{self.boots}"
        words = [
            *("unshare", "--mount", "sh", "-c", BOOT, "boot", self.group),
            *("systemd-nspawn", "--boot", "--register=no", "--keep-unit", "--link-journal=no", "--console=read-only"),
            *(f"--machine={self.name}", f"--directory={root}", f"--bind={self.site.storage}:/srv/holdfast"),
            *(f"--network-namespace-path=/run/netns/{self.name}", "--capability=CAP_NET_ADMIN"),
        ]
        with (self.folder / "log").open("ab") as screen:
            self.power = subprocess.Popen(list(map(str, words)), stdin=subprocess.DEVNULL, stdout=screen, stderr=screen)
        self.init = int(until(f"{self.name} boots", self.find_init))
        (self.folder / "init").write_text(str(self.init))
        run("ip", "-n", "switch", "link", "set", self.name, "up")
        # multi-user.target waits for the node, which may wait for the other hosts.
        until("it has booted", lambda: not self.run("systemctl is-active getty.target", check=False).returncode)

    def find_init(self):
        if self.power.poll() is not None:
            self.power_off()
            raise AssertionError(self.log())
        return run("pgrep", "-P", self.power.pid, "-x", "systemd", check=False).stdout

    def power_off(self):
        if self.power.poll() is None:
            run("kill", "-KILL", self.init)
        self.power.wait()
        own = pathlib.Path("/sys/fs/cgroup") / self.group
        for group in sorted(filter(pathlib.Path.is_dir, [own, *own.rglob("*")]), reverse=True):
            group.rmdir()

    def log(self):
        if self.power.poll() is not None:
            return super().log()
        return self.run("journalctl --no-pager; systemctl list-jobs", check=False).stdout

    def install(self):
        line = manual("setup.md", "apt install ./holdfast_VERSION_amd64.deb")
        self.run(f"cd /root && {line.replace('holdfast_VERSION_amd64.deb', self.package.name)}")

    def supervise(self):
        """Turns the host on again after a fence."""
        if self.power.poll() is not None:
            self.power_off()
            run("ip", "-n", self.name, "addr", "flush", "to", f"{FLOATING}/32")
            self.power_on()
