"""Real failures on three hosts. The first line of `holdfast status` must name their cause and remedy. Takes root."""

import contextlib
import datetime
import re
import shutil
import signal
import subprocess

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from guided_setup import CONFIGURATION, SETUP, set_up_at_once, three_hosts

# isort: split
from first_day import said
from hosts import run, until

HEALTHY = "OK: All nodes are healthy"


def expect(host, pattern):
    """Waits until the first line of the host's status matches."""
    seen = []

    def matches():
        done = host.run("holdfast status", check=False)
        seen.append((done.stdout + done.stderr).partition("\n")[0])
        return re.search(pattern, seen[-1])

    try:
        until(pattern, matches)
    except AssertionError as error:
        raise AssertionError(f"{error}, but: {seen[-1]}") from None
    if pattern != HEALTHY:
        said(seen[-1])


@contextlib.contextmanager
def restarted_with(host, change, undo):
    """Restarts the node after the shell command `change`, and in the end after `undo`."""
    for line in (change, undo):
        host.stop()
        host.run(line)
        host.start()
        if line is change:
            yield
    expect(host, HEALTHY)


def check_storage(first, third):
    cover = "mount -t tmpfs -o mode=777 tmpfs /srv/holdfast"
    with restarted_with(third, cover, "umount /srv/holdfast"):
        expect(third, "CRITICAL: Node 3 waits for its storage.* is it mounted")
    with restarted_with(third, cover.replace("777", "700"), "umount /srv/holdfast"):
        expect(third, "CRITICAL: .* is closed to the node's user.* Run `chown")
    copy = "cp -a /srv/holdfast /run/copy && mount --bind /run/copy /srv/holdfast"
    with restarted_with(third, copy, "umount /srv/holdfast"):
        expect(first, "Node 3 does not serve volume 1: .* older copy. Mount the right storage")


def check_settings(first, third):
    without_fence = f"sed -i.good '/^.fence.$/d; /^command/d' {CONFIGURATION}"
    with restarted_with(third, without_fence, f"mv {CONFIGURATION}.good {CONFIGURATION}"):
        expect(first, r"WARNING: Node 3 reports: no fence is configured.* Add \[fence\]")
    third.stop()
    expect(first, r"WARNING: Node 3 \(host3\) is not running.* `systemctl start holdfast`")
    expect(third, "no node answers here.* `systemctl start holdfast`")
    listener = "import socket, sys; server = socket.create_server(('', 445)); print(flush=True); sys.stdin.read()"
    command = ["ip", "netns", "exec", third.name, "python3", "-c", listener]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other_server:
        other_server.stdout.readline()
        third.start()
        expect(third, "CRITICAL: Clients cannot connect to 0.0.0.0:445.* stop any other SMB server")
    expect(third, HEALTHY)
    first.run("holdfast node drain 3")
    expect(first, "WARNING: Node 3 is drained.* `holdfast node resume 3`")
    first.run("holdfast node resume 3")


def shorten_certificate(host, seconds):
    """Signs the node's certificate again, with an earlier end."""
    identity = host.file("/etc/holdfast/certificates/node.pem")
    original = x509.load_pem_x509_certificate(identity.read_bytes())
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)
    names = (original.issuer, original.subject, original.public_key(), original.serial_number)
    builder = x509.CertificateBuilder(*names, end - datetime.timedelta(days=1), end, list(original.extensions))
    authority = serialization.load_pem_private_key(host.file("/root/authority/authority.pem").read_bytes(), None)
    certificate = builder.sign(authority, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    identity.write_bytes(identity.read_bytes().partition(b"-----BEGIN CERTIFICATE")[0] + certificate)


def check_certificate(first):
    shorten_certificate(first, 15)
    first.service.signal(signal.SIGHUP)
    expect(first, "The certificate of node 1 expired on .* `holdfast cluster certificates issue`")
    renew = "holdfast cluster certificates issue --authority /root/authority --node 1 --out /etc/holdfast/certificates"
    first.stop()
    shorten_certificate(first, -60)
    expect(first, "node 1 cannot start, because its certificate expired on .* `holdfast cluster certificates issue`")
    # Another user would refuse the configuration, because the fence command is not theirs.
    first.run(f"sed '/^.fence.$/d; /^command/d' {CONFIGURATION} >/run/other.toml && chmod 644 /run/other.toml")
    as_stranger = "setpriv --reuid=nobody --regid=holdfast --clear-groups holdfast status --config /run/other.toml"
    first.run("chmod -R g+rX /etc/holdfast")
    refusal = first.run(as_stranger, check=False).stderr
    assert "only that user and root" in refusal, refusal
    first.run("chmod -R g-rwx /etc/holdfast/certificates")
    first.run(renew)
    first.start()
    expect(first, HEALTHY)


def check_full_disk(site, first):
    """All data directories are on one file system here."""
    usage = shutil.disk_usage(site.scratch)
    run("mount", "-o", f"remount,size={usage.used + (32 << 20)}", site.scratch)
    expect(first, "WARNING: Node 1 reports: the log's disk has .* Check the disk")
    run("mount", "-o", f"remount,size={usage.total}", site.scratch)
    expect(first, HEALTHY)


def check_lost_hosts(first, second, third):
    for host in (first, second):
        host.file("/usr/local/sbin/holdfast-fence").write_text("#!/bin/sh\nexit 1\n")
    third.power_off()
    # Only the node that runs the fence knows why it fails.
    fencer = until(
        "a fence fails", lambda: [it for it in (first, second) if "FENCE" in it.run("holdfast status").stdout]
    )
    expect(fencer[0], "WARNING: Node 3 cannot be fenced.* `holdfast node fence 3 --confirm-off`")
    second.power_off()
    expect(first, "CRITICAL: Node 1 has no quorum, because it does not reach nodes 2, 3. Start the missing nodes")


def main():
    with three_hosts() as site:
        first, second, third = site.hosts.values()
        set_up_at_once(site, SETUP)
        expect(first, HEALTHY)
        check_storage(first, third)
        check_settings(first, third)
        check_certificate(first)
        check_full_disk(site, first)
        check_lost_hosts(first, second, third)


if __name__ == "__main__":
    main()
