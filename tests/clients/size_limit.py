"""Fills a share that has a size limit, on any storage."""

import re
import shlex
import tempfile

from administration import attempt, expect_status, wait_until
from linux_client import LinuxClient

LIMIT = "32MiB"
LIMIT_BYTES = 32 << 20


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
