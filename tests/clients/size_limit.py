"""Fills a share that has a size limit, on any storage."""

import json
import re
import secrets
import shlex
import ssl
import subprocess
import tempfile
import urllib.request

from administration import attempt, expect_status, wait_until
from linux_client import LinuxClient

LIMIT = "32MiB"
LIMIT_BYTES = 32 << 20
ENFORCED_WITHIN_SECONDS = 30
HOME_PASSWORD = "a password for homes"


def disk_sizes(client):
    """Total and free bytes."""
    total, block, free = map(int, re.search(r"(\d+) blocks of size (\d+)\. (\d+) blocks", client.do("ls")).groups())
    return total * block, free * block


def check_size_limit(clients, settle=lambda: None):
    """`clients` use one empty share through different nodes. `settle` makes the storage update its accounting."""
    first = clients[0]
    with tempfile.NamedTemporaryFile() as part:
        part.write(b"x" * (LIMIT_BYTES * 5 // 8))
        part.flush()
        first.do(f"put {part.name} first")
        settle()
        for client in clients:
            assert disk_sizes(client)[0] == LIMIT_BYTES
            wait_until("the free space shrinks", lambda client=client: disk_sizes(client)[1] < LIMIT_BYTES / 2)
        for number, client in enumerate(clients):
            expect_status(client, f"put {part.name} more{number}", "DISK_FULL")
        first.do("del more*", "del first")
        settle()
        wait_until("deleting makes room", lambda: "NT_STATUS" not in attempt(first, f"put {part.name} again"))


def check_size_on_mount(address, options):
    """`df` on a kernel mount of the share "limited" shows the limit."""
    route = "ip route add default via $(ip route | awk '/ via /{print $3}')"
    mount = f"mount -t cifs //{address}/limited /mnt -o {shlex.quote(options)}"
    with LinuxClient("sh", "-c", f"{route} && {mount} && df -h /mnt | grep ' 32M '") as kernel:
        assert kernel.wait(120) == 0


def set_in_console(address, token, share, **options):
    """Begins the change, as the page does. The console is the one that `holdfast setup --console` makes."""

    def call(request):
        headers = {"Authorization": f"Bearer {token}"}
        post = urllib.request.Request(f"https://{address}:9443/api", json.dumps(request).encode(), headers)
        with urllib.request.urlopen(post, timeout=60, context=ssl._create_unverified_context()) as response:
            return json.load(response)

    change = {"name": share, "revision": call({"share": share})["revision"], "options": options}
    attempt = {"id": secrets.token_hex(8), "age_millis": 0, "cursor": ""}
    call({"apply": {"change": {"share": {"set": change}}, "attempt": attempt}})


def check_home_limits(run, address):
    """`run` runs a line on a host and returns its output. `address` has the share and the console."""

    def stores(user, mebibytes):
        """A file that does not fit is deleted."""
        call = ["smbclient", f"//{address}/homes", "--user", f"{user}%{HOME_PASSWORD}", "--command"]
        upload = subprocess.run([*call, "put - data"], input=bytes(mebibytes << 20), capture_output=True, timeout=120)
        output = (upload.stdout + upload.stderr).decode()
        if re.search("DISK_FULL|QUOTA_EXCEEDED", output):
            subprocess.run([*call, "del data"], capture_output=True, timeout=120, check=True)
            return False
        assert upload.returncode == 0, output
        return True

    def within_the_promised_time(what, condition):
        wait_until(what, condition, ENFORCED_WITHIN_SECONDS)

    for user in ("ann", "bob"):
        run(f"echo {HOME_PASSWORD} | holdfast user add {user}")
    run("holdfast share add homes --path homes --create-directory --home-directories --home-limit 4MiB --allow-overlap")
    within_the_promised_time("a new home has its limit", lambda: not stores("ann", 16))
    within_the_promised_time("less fits", lambda: stores("ann", 1))
    token = run("holdfast console add-token limits --administer 2>/dev/null").strip()
    set_in_console(address, token, "homes", home_limit="20MiB", size_limit="24MiB")
    within_the_promised_time("the console has raised the home limit", lambda: stores("ann", 16))
    within_the_promised_time("the console's size limit covers both homes", lambda: not stores("bob", 18))
    within_the_promised_time("less fits beside the other home", lambda: stores("bob", 1))
