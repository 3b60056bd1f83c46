"""`holdfast setup` and `join` with empty disks, and the mails of the cluster that they make."""

import re
import time

from . import timeline
from .host import Host
from .installation import DATA_DIRECTORY, RESOURCE_FILE, join_command, prepare_storage, setup_command
from .trial import Trial
from .waiting import wait_until
from .writer import PASSWORD

DISK = "/dev/sdb"
MESSAGE_LIMIT = 120
# Stands before the real program in the search path, and kills `holdfast` at its first call with this word.
INTERRUPTING_DRBDSETUP = """#!/bin/sh
/usr/sbin/drbdsetup "$@" || exit
if [ "$1" = {word} ]; then rm /usr/local/sbin/drbdsetup; kill -KILL $PPID; fi
"""


def expect_refusal(trial: Trial, host: Host, command: str, cause: str) -> None:
    before = host.run(f"sha256sum {DISK}")
    result = host.attempt(command)
    trial.check(result.status == 1 and cause in result.output, f"no refusal because of {cause}: {result}")
    trial.check(host.run(f"sha256sum {DISK}") == before, f"a refusal because of {cause} has changed the disk")


def check_refusals(trial: Trial, host: Host, command: str) -> None:
    expect_refusal(trial, host, command.removesuffix(" --yes"), "FORMAT /dev/mapper/data (no model name, 512")
    for prepare, cause, undo in [
        (f"mkfs.ext4 -q -E nodiscard {DISK}", "signature of ext4", f"wipefs --quiet --all {DISK}"),
        (f"dmsetup create upper --table '0 8 linear {DISK} 0'", "it has /dev/mapper/upper", "dmsetup remove upper"),
        ("touch /etc/drbd.d/other.res", "a DRBD resource already", "rm /etc/drbd.d/other.res"),
        ("systemd-run --unit other socat TCP-LISTEN:445 -; sleep 2", "port 445", "systemctl stop other"),
    ]:
        host.run(prepare)
        expect_refusal(trial, host, command, cause)
        host.run(f"udevadm settle; {undo}")


def interrupt(host: Host, command: str, word: str) -> None:
    host.write_file("/usr/local/sbin/drbdsetup", INTERRUPTING_DRBDSETUP.format(word=word).encode(), "755")
    assert host.attempt(command).status == 137, f"`{command}` was not interrupted"


def setup_with_slips_and_interruptions(trial: Trial) -> None:
    """The first host answers questions and chooses XFS. The second one has a larger disk, with old data."""
    site = trial.site
    first, second = site.servers
    with second.data_disk.file.open("wb") as disk:
        disk.write(b"\x55" * (64 << 20))
        disk.truncate(600 << 20)
    prepare_storage(site, trial.release)
    first.run(f"mkdir {DATA_DIRECTORY}/lost+found")
    check_refusals(trial, first, setup_command(site, trial.release))

    answers = [first.address, second.address, "", site.arbiter.address, "7", "1", "/dev/ubda", DISK]
    answers += ["zfs", "xfs", "FILES", "y", "yes"]
    first.write_file("/usr/local/sbin/drbdsetup", INTERRUPTING_DRBDSETUP.format(word="primary").encode(), "755")
    typed = "".join(f"{answer}\n" for answer in answers).encode()
    asked = first.attempt("script --quiet --command 'holdfast setup' /dev/null", typed).output
    for hint in (
        "address of this host",
        "3 to 9 hosts",
        "write 1, 2",
        "in use",
        "xfs or btrfs",
        "in full",
        "Formatting",
    ):
        trial.check(hint in asked, f"the questions lack {hint}: {asked}")
    interrupt(first, "holdfast setup --yes", "down")
    output = first.run("holdfast setup --yes")
    trial.check(first.run(f"stat --format %a {RESOURCE_FILE}") == "640", "others can read the secret")

    interrupt(second, join_command(output, second), "new-current-uuid")
    second.run("holdfast join --yes")
    trial.check("All hosts are set up" in site.arbiter.run(join_command(output, site.arbiter)), "the last join fails")
    owner, standby = site.roles()
    owner.run(trial.release.block("first-cluster.md", "holdfast user add"), f"{PASSWORD}\n".encode())
    received = int(re.search(r"\bnr:(\d+)", second.run("cat /proc/drbd"))[1]) >> 10
    timeline.info("the second disk has received %d MiB", received)
    trial.check(received < 256, "the whole disk was copied")
    trial.start_client()
    trial.check("PASSED" in standby.run("holdfast drill --yes"), "the drill fails")
    trial.check("already" in first.run("holdfast setup --yes"), "a further run formats again")


def subjects(hosts: list[Host]) -> list[str]:
    mailboxes = (host.ask("cat /var/mail/root").output for host in hosts if host.is_on)
    return [subject for mailbox in mailboxes for subject in re.findall("^Subject: (.*)", mailbox, re.MULTILINE)]


def expect_mail(trial: Trial, count: int, pattern: str) -> None:
    """Waits until the running hosts have received `count` mails, of which one matches."""
    members, since = trial.site.members, time.monotonic()
    wait_until(f"a mail says {pattern}", lambda: re.search(pattern, "\n".join(subjects(members))), MESSAGE_LIMIT, 3)
    timeline.info("a mail after %.0f s: %s", time.monotonic() - since, subjects(members))
    time.sleep(15)
    trial.check(len(subjects(members)) == count, f"not {count} mails: {subjects(members)}")


def lost_disk_is_reported(trial: Trial) -> None:
    site = trial.site
    # The set-up itself may have caused messages.
    over = "! grep -q topics /var/lib/holdfast-maintenance/incident.json"
    wait_until("no incident is open", lambda: all(host.succeeds(over) for host in site.members), MESSAGE_LIMIT, 3)
    for host in site.members:
        host.run("rm -f /var/mail/root")
    trial.arbiter.run("holdfast maintenance test-notification")
    expect_mail(trial, 1, "TEST")
    trial.standby.data_disk.fail()
    expect_mail(trial, 2, "WARNING: volume 1 has no standby")
    trial.standby.data_disk.work()
    trial.follow_advice(trial.standby)
    expect_mail(trial, 3, "OK: all problems are over")
    warnings = trial.standby.run("journalctl --quiet -p warning -u holdfast -u holdfast-mount -o cat")
    trial.check(" WARN " in warnings and " INFO " not in warnings, f"the journal lacks priorities: {warnings}")
