"""Of two storage nodes, one mounts an older copy of the volume. It never serves the copy, unless that is adopted.

The other node is restarted, killed and lost. A third host is an arbiter. Takes root."""

import os
import pathlib
import re
import shutil
import signal
import sys
import tempfile
import threading

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from devcluster import binary
from first_day import alone, begin_with_token, configure, install_fence, said
from hosts import NETWORK, Site, install_by_hand, run, until

CONFIG = "/etc/holdfast/holdfast.toml"
REFUSAL = "other storage than the cluster has served"


def start_cluster(site):
    hosts = [site.host(number) for number in (1, 2, 3)]
    for host in hosts:
        install_by_hand(host)
        configure(host, (1, 2, 3))
        install_fence(host)
        address = f'address = "{NETWORK}.3:14451"\n'
        text = host.file(CONFIG).read_text().replace(address, address + 'role = "arbiter"\n')
        # By default, the host of a killed node would be turned off.
        text = text.replace("\n[fence]\n", '\n[fence]\nuse = "process"\n')
        if host.number == 3:
            text = re.sub(r"^(\[\[volume\]\]|\[addresses\])\n(\w.*\n)*", "", text, flags=re.MULTILINE)
        host.file(CONFIG).write_text(text)
    first = hosts[0]
    first.run("chown holdfast: /srv/holdfast && holdfast cluster init --authority /root/authority")
    first.start()
    for host in hosts[1:]:
        token = first.run(f"holdfast cluster certificates token --authority /root/authority --node {host.number}")
        begin_with_token(host, token.stdout)
        host.start()
    for host in hosts:
        host.service.wait()
    first.run("holdfast user add jane", "secret\n")
    first.run("holdfast share add projects --path=")
    return hosts


def write(site, host, text):
    (site.scratch / "plan.txt").write_text(text)
    until("a client writes", lambda: site.smbclient("put plan.txt", host.address, check=False).returncode == 0)


def read(site, host):
    result = site.smbclient("get plan.txt -", host.address, check=False)
    return result.stdout[:3] if result.returncode == 0 else None


class Reader(threading.Thread):
    """Reads through a host without a pause, and keeps what it gets."""

    def __init__(self, site, host):
        super().__init__(daemon=True)
        self.site, self.host = site, host
        self.results, self.is_over = [], False
        self.start()

    def run(self):
        while not self.is_over:
            self.results.append(read(self.site, self.host))

    def check_after(self, event):
        attempts = len(self.results)
        until("the reader goes on", lambda: len(self.results) >= attempts + 5)
        assert set(self.results) == {None}, f"the copy was served, at the latest after {event}"
        said(f"{event}: the copy is not served ({len(self.results)} attempts)")


def check(site):
    original, stale, arbiter = start_cluster(site)
    write(site, original, "old")
    until("both hosts serve", lambda: read(site, stale) == "old")
    stale.stop()
    copy = site.storage.with_name("copy")
    run("cp", "-a", site.storage, copy)
    write(site, original, "new")
    stale.power_off()
    storage, site.storage = site.storage, copy
    stale.power_on()
    site.storage = storage

    reader = Reader(site, stale)
    stale.start()
    until("the copy is noticed", lambda: "other storage" in stale.log())
    reader.check_after("its host has booted")
    original.stop()
    reader.check_after("the other node has stopped")
    original.start()
    until("the original is served", lambda: read(site, original) == "new")
    runs = original.service.runs
    original.service.signal(signal.SIGKILL)
    until("the node restarts", lambda: original.service.runs > runs and read(site, original) == "new")
    reader.check_after("the other node was killed")
    original.power_off()
    until("the lost node is fenced", lambda: "fence command" in arbiter.run("holdfast node status").stdout)
    reader.check_after("the other host is lost")
    reader.is_over = True
    reader.join()

    assert REFUSAL in stale.run("holdfast status", check=False).stdout
    stale.run("holdfast cluster adopt-volume 1 --yes")
    until("the adopted copy is served", lambda: read(site, stale) == "old")
    said("the copy is served after adopt-volume")


def main():
    alone()
    scratch = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-stale-copy-"))
    for name in ("storage", "hosts"):
        (scratch / name).mkdir()
    os.makedirs("/run/netns", exist_ok=True)
    for directory in ("/run/netns", scratch / "hosts"):
        run("mount", "-t", "tmpfs", "tmpfs", directory)
    site = Site(scratch / "hosts", scratch / "storage", program=binary())
    try:
        check(site)
    except BaseException:
        for host in site.hosts.values():
            if (host.folder / "log").exists():
                print(f"-- {host.name}:", *host.log().splitlines()[-15:], sep="\n")
        raise
    finally:
        site.end()
        run("umount", "--lazy", scratch / "hosts")
        shutil.rmtree(scratch)


if __name__ == "__main__":
    main()
