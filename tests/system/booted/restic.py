"""A first backup with restic through a failover and a cut line, and its restore on new hosts, as the manual says."""

import json
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass

from ..backups import start_s3
from ..file_changes import create_tree, describe_tree
from ..waiting import wait_until
from .client import connected
from .network import CLIENT_NUMBER, Network, block_service, unblock_ports
from .offsite import expect_tree, replace_all_hosts, restore_commands
from .site import MOUNT_POINT, STORAGE_NUMBER
from .trial import Trial

PAGE = "offsite-backup.md"
MANUAL_TARGET = "s3:https://s3.example.org/files"
CREDENTIALS = "/root/s3.env"
DATA_MIB = 100
# restic sends packs of this size.
PACK_MIB = 16
# Longer than ssh waits for a silent host.
CUT_SECONDS = 75
DIGEST = f"cd {MOUNT_POINT}/bulk; sha256sum * | sha256sum"


@dataclass
class Target:
    address: str
    tcp_port: int
    credentials: str | None
    # What has arrived in whole packs.
    stored_mib: Callable[[], int]

    def adapt(self, commands: str) -> str:
        commands = commands.replace(MANUAL_TARGET, self.address)
        return commands if self.credentials else commands.replace(f" --credentials {CREDENTIALS}", "")


def first_backup_to_s3(trial: Trial) -> None:
    directory = trial.site.directory
    address, credentials = start_s3(trial.site.exits, directory, Network.LAN.address(CLIENT_NUMBER))

    def stored_mib() -> int:
        usage = subprocess.run(["du", "-sm", directory / "s3/files"], capture_output=True, text=True).stdout
        return int(usage.split()[0]) if usage else 0

    target = Target(address, int(address.rsplit(":", 1)[1].split("/")[0]), credentials, stored_mib)
    trial.owner.write_file(CREDENTIALS, credentials.encode(), "600")
    expected = interrupt_first_backup(trial, target)
    restore_on_new_hosts(trial, target, expected, lambda owner: None)


def first_backup_by_sftp(trial: Trial) -> None:
    nas = trial.site.add_host(STORAGE_NUMBER, has_data_disk=True)
    nas.boot()
    nas.run("""mkfs.ext4 -q /dev/sdb; useradd --create-home archive; mkdir /backup; mount /dev/sdb /backup
        install -d -o archive /backup ~archive/.ssh; systemctl start ssh""")

    def authorize(key: str) -> None:
        nas.run("cat >>~archive/.ssh/authorized_keys", f"{key}\n".encode())

    def let_root_in(owner) -> None:
        key = owner.run(f"""ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
            ssh-keyscan {nas.address} >/root/.ssh/known_hosts 2>/dev/null; cat /root/.ssh/id_ed25519.pub""")
        authorize(key)

    usage = "du -sm --exclude '*-restic-temp-*' /backup"
    target = Target(f"sftp:archive@{nas.address}:/backup/files", 22, None, lambda: int(nas.run(usage).split()[0]))
    authorize(trial.owner.attempt(set_command(trial, target)).output.splitlines()[-1])
    expected = interrupt_first_backup(trial, target)
    restore_on_new_hosts(trial, target, expected, let_root_in)


def set_command(trial: Trial, target: Target) -> str:
    command = target.adapt(trial.release.block(PAGE, "backup set")).splitlines()[0]
    return command.replace("--every 1h", "--every 20s") + " --limit-rate 2MiB --yes"


def interrupt_first_backup(trial: Trial, target: Target) -> tuple[dict, str]:
    """Returns what clients see of the tree, and the checksum of the bulk of the data."""
    owner, standby = trial.owner, trial.standby
    with connected() as client:
        create_tree(client)
        owner.run("holdfast acl set 'projects/tree/sub dir' --read Administrators")
        tree = describe_tree(client)
    owner.run(f"""holdfast share add bulk --path bulk --create-directory; cd {MOUNT_POINT}/bulk
        head --bytes {DATA_MIB}M /dev/urandom | split --bytes 5M; sync --file-system .""")
    digest = owner.run(DIGEST)
    owner.run(set_command(trial, target))
    standby.write_file("/root/recovery.key", f"{owner.ask('cat /root/recovery.key').output}\n".encode(), "600")

    wait_until("two packs have arrived", lambda: target.stored_mib() >= 2 * PACK_MIB, 180, 2)
    owner.cut_power()
    before_failover = target.stored_mib()
    trial.expect_service()
    wait_until("the next owner sends", lambda: target.stored_mib() >= before_failover + PACK_MIB, 180, 2)
    block_service(target.tcp_port)
    before_cut = target.stored_mib()
    trial.check("no complete copy yet" in standby.attempt("holdfast status").output, "an interrupted copy counts")
    owner.boot()
    time.sleep(CUT_SECONDS)
    trial.check("backup of volume 1" in standby.attempt("holdfast status --check").output, "the cut is not reported")
    unblock_ports()
    wait_until("the copy is proved", lambda: standby.succeeds("holdfast status | grep 'last proved'"), 400, 3)

    stored = target.stored_mib()
    trial.figures.append(
        f"{DATA_MIB} MiB of files; the target had {before_failover} MiB at the failover, {before_cut} at the cut, "
        f"and {stored} at the end"
    )
    trial.check(stored < DATA_MIB + PACK_MIB, "data that had arrived was sent again")
    trial.check(json.loads(standby.run("holdfast backup list --json"))[0]["missing"] == 0, "the copy has gaps")
    trial.verify_client()
    return tree, digest


def restore_on_new_hosts(trial: Trial, target: Target, expected: tuple[dict, str], prepare: Callable) -> None:
    tree, digest = expected
    owner = replace_all_hosts(trial, trial.standby, "/root/recovery.key")
    if target.credentials:
        owner.write_file(CREDENTIALS, target.credentials.encode(), "600")
    prepare(owner)
    owner.run(target.adapt(restore_commands(trial, PAGE)))
    trial.check(owner.run(DIGEST) == digest, "the data differs on the new hosts")
    expect_tree(trial, owner, tree)
