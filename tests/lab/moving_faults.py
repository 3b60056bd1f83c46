"""The faults and planned moves that a moving volume goes through, round after round, while a client works."""

import dataclasses
import re
import signal
import subprocess
import time
from collections.abc import Callable

from disk_host import DiskHost
from lab_site import PEER_PORT

# isort: split
from blackout import GRANTED, Blackout, describe_blackouts, divide_blackout
from first_day import said
from moving_cluster import MOUNT_HELPER, RETURN_LIMIT, MovingCluster, log
from tree_writer import TreeWriter, verified_writer

# Longer than it takes the other nodes to give a lost one up.
ARBITER_ABSENCE_SECONDS = 5
# For a late grantee to do whatever it is going to do.
LATE_ATTACH_SECONDS = 3
# For a node to pass its grant on to the mount helper.
ATTACH_REQUEST_SECONDS = 0.2
GRANT_POLL_INTERVAL = 0.001
COMPLETED_MOUNT = re.compile(r"XFS \(\w+\): Ending (clean mount|recovery)|EXT4-fs \(\w+\): mounted")


@dataclasses.dataclass
class Round:
    """The roles are those before the fault."""

    cluster: MovingCluster
    writer: TreeWriter
    owner: DiskHost
    standby: DiskHost

    def await_takeover(self) -> None:
        # The client is asked first, because polls of the status would lengthen its blackout.
        self.writer.await_failover()
        self.cluster.await_owner(self.standby)

    def await_loss_of_standby(self) -> None:
        self.writer.await_writes(50)
        self.cluster.await_status("the standby cannot take the volume", lambda now: not now.can_take(self.standby))
        self.writer.await_writes()


def owner_loses_power(round_: Round) -> None:
    round_.cluster.cut_power(round_.owner)
    round_.await_takeover()
    round_.cluster.turn_on(round_.owner)


def owner_freezes(round_: Round) -> None:
    round_.owner.freeze()
    round_.await_takeover()
    log.info("%s continues", round_.owner.name)
    round_.owner.thaw()


def cut_owner_off(round_: Round, ports: list[int], await_reaction: Callable[[], None]) -> None:
    round_.owner.block_ports(*ports)
    await_reaction()
    log.info("%s is connected again", round_.owner.name)
    round_.owner.unblock_ports()


def owner_is_cut_from_nodes(round_: Round) -> None:
    cut_owner_off(round_, [PEER_PORT], round_.await_takeover)


def owner_is_cut_from_storage(round_: Round) -> None:
    device = round_.cluster.device
    # The owner of a replicated device goes on with its own copy.
    reaction = round_.await_loss_of_standby if device.is_replicated else round_.await_takeover
    cut_owner_off(round_, [device.port], reaction)


def owner_is_cut_from_both(round_: Round) -> None:
    cut_owner_off(round_, [PEER_PORT, round_.cluster.device.port], round_.await_takeover)


def process_is_killed(round_: Round) -> None:
    round_.owner.service.signal(signal.SIGKILL)
    round_.writer.await_failover()


def standby_is_lost(round_: Round) -> None:
    round_.cluster.cut_power(round_.standby)
    round_.await_loss_of_standby()
    round_.cluster.turn_on(round_.standby)


def arbiter_is_lost(round_: Round) -> None:
    cluster = round_.cluster
    cluster.cut_power(cluster.arbiter)
    time.sleep(ARBITER_ABSENCE_SECONDS)
    round_.writer.await_writes()
    cluster.turn_on(cluster.arbiter)


def move_by_command(round_: Round) -> None:
    round_.cluster.administer("volume move 1")
    round_.await_takeover()


def move_by_drain(round_: Round) -> None:
    round_.cluster.administer(f"node drain {round_.owner.number}")
    round_.await_takeover()
    round_.cluster.administer(f"node resume {round_.owner.number}")


def move_by_restart(round_: Round) -> None:
    round_.owner.service.signal(signal.SIGTERM)
    round_.await_takeover()


def move_until_granted(round_: Round) -> subprocess.Popen:
    """Begins a move, and returns as soon as the standby has logged its grant."""
    with round_.standby.log_path("log").open(errors="replace") as node_log:
        node_log.read()
        command = round_.cluster.arbiter.inside("holdfast", "volume", "move", "1")
        move = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        deadline = time.monotonic() + RETURN_LIMIT
        logged = ""
        while GRANTED not in logged:
            if move.poll() or time.monotonic() > deadline:
                move.kill()
                raise AssertionError(f"{round_.standby.name} gets no grant: {move.communicate()[0]}")
            time.sleep(GRANT_POLL_INTERVAL)
            logged += node_log.read()
    return move


def count_mounts(host: DiskHost) -> int:
    return len(COMPLETED_MOUNT.findall(host.log_path("console").read_text(errors="replace")))


def continue_late_grantee(round_: Round, move: subprocess.Popen, resume: Callable[[], None]) -> None:
    """Waits until the old owner has the volume back. The frozen grantee then continues, which must have no effect."""
    cluster, writer, grantee = round_.cluster, round_.writer, round_.standby
    writer.await_failover()
    epoch = cluster.await_owner(round_.owner).epoch
    writer.await_writes()
    mounts, reconnects = count_mounts(grantee), writer.reconnects
    log.info("%s continues", grantee.name)
    resume()
    time.sleep(LATE_ATTACH_SECONDS)
    status = cluster.await_standby()
    log.info("the interrupted move says: %s", move.communicate(timeout=2 * RETURN_LIMIT)[0].strip())
    if count_mounts(grantee) != mounts:
        raise AssertionError(f"{grantee.name} has mounted the volume with an old grant")
    if (status.epoch, writer.reconnects) != (epoch, reconnects):
        raise AssertionError(f"the late grantee has disturbed the owner of epoch {epoch}: {status}")


def grantee_processes_freeze(round_: Round) -> None:
    """The request to attach waits for the stopped mount helper, which carries it out when the grant is obsolete."""
    grantee = round_.standby

    def resume() -> None:
        grantee.signal_daemon(MOUNT_HELPER, signal.SIGCONT)
        grantee.service.signal(signal.SIGCONT)

    grantee.signal_daemon(MOUNT_HELPER, signal.SIGSTOP)
    move = move_until_granted(round_)
    time.sleep(ATTACH_REQUEST_SECONDS)
    grantee.service.signal(signal.SIGSTOP)
    continue_late_grantee(round_, move, resume)


def grantee_kernel_freezes(round_: Round) -> None:
    move = move_until_granted(round_)
    round_.standby.freeze()
    continue_late_grantee(round_, move, round_.standby.thaw)


@dataclasses.dataclass
class Fault:
    # Returns when all hosts are able to work again.
    play: Callable[[Round], None]
    devices: tuple[str, ...] = ("drbd", "iscsi")
    keeps_epoch: bool = False


ALL_DEVICES = ("drbd", "iscsi", "rbd")
FAULTS = {
    "move": Fault(move_by_command, ALL_DEVICES),
    "drain": Fault(move_by_drain),
    "restart": Fault(move_by_restart),
    "process-killed": Fault(process_is_killed, keeps_epoch=True),
    "power-loss": Fault(owner_loses_power, ALL_DEVICES),
    "freeze": Fault(owner_freezes, ALL_DEVICES),
    "cut-from-nodes": Fault(owner_is_cut_from_nodes),
    "cut-from-storage": Fault(owner_is_cut_from_storage),
    "cut-from-both": Fault(owner_is_cut_from_both),
    "standby-lost": Fault(standby_is_lost, keeps_epoch=True),
    "arbiter-lost": Fault(arbiter_is_lost, keeps_epoch=True),
    "late-process": Fault(grantee_processes_freeze),
    "late-kernel": Fault(grantee_kernel_freezes),
}


@dataclasses.dataclass
class RoundResult:
    blackout: Blackout
    # Seconds from the end of the fault until the volume has a standby.
    return_time: float
    error_statuses: set[int]
    has_new_epoch: bool


class NeedlessMove(AssertionError):
    """A failure that loses nothing and leaves the cluster healthy, so that other scenarios can follow."""


def play_round(cluster: MovingCluster, name: str) -> RoundResult:
    fault = FAULTS[name]
    before = cluster.await_standby()
    owner = cluster.site.hosts[before.owner]
    with verified_writer() as writer:
        log.info("%s begins; the owner is %s, and the client works in %s", name, owner.name, writer.directory)
        fault.play(Round(cluster, writer, owner, cluster.other(owner)))
        able_since = time.monotonic()
        after = cluster.await_standby()
        return_time = time.monotonic() - able_since
    node_log = cluster.site.hosts[after.owner].log_path("log").read_text(errors="replace")
    blackout = divide_blackout(writer.longest_wait, writer.longest_wait_end, node_log)
    return RoundResult(blackout, return_time, writer.error_statuses, after.epoch != before.epoch)


def measure_fault(name: str, cluster: MovingCluster, rounds: int) -> str:
    results = []
    for number in range(1, rounds + 1):
        result = play_round(cluster, name)
        said(f"{name} {number}: blackout {result.blackout.seconds:.2f} s, standby after {result.return_time:.1f} s")
        results.append(result)
    statuses = sorted(set().union(*(result.error_statuses for result in results)))
    figures = "; ".join(
        [
            describe_blackouts([result.blackout for result in results]),
            f"standby after at most {max(result.return_time for result in results):.1f} s",
            *(f"a request failed with {status:#010x}" for status in statuses),
        ]
    )
    if FAULTS[name].keeps_epoch and (moves := sum(result.has_new_epoch for result in results)):
        raise NeedlessMove(f"the epoch has changed in {moves} of {rounds} rounds; {figures}")
    return figures
