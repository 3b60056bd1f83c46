"""The faults and the planned move whose blackouts are measured, round after round, while a client works."""

import dataclasses
import signal
import time
from collections.abc import Callable

from disk_host import DiskHost
from lab_site import PEER_PORT

# isort: split
from blackout import Blackout, describe_blackouts, divide_blackout
from first_day import said
from moving_cluster import MovingCluster, log
from tree_writer import TreeWriter, verified_writer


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


def move_by_command(round_: Round) -> None:
    round_.cluster.administer("volume move 1")
    round_.await_takeover()


@dataclasses.dataclass
class Fault:
    # Returns when all hosts are able to work again.
    play: Callable[[Round], None]
    devices: tuple[str, ...] = ("drbd", "iscsi")
    keeps_epoch: bool = False


ALL_DEVICES = ("drbd", "iscsi", "rbd")
FAULTS = {
    "move": Fault(move_by_command, ALL_DEVICES),
    "process-killed": Fault(process_is_killed, keeps_epoch=True),
    "power-loss": Fault(owner_loses_power, ALL_DEVICES),
    "freeze": Fault(owner_freezes, ALL_DEVICES),
    "cut-from-nodes": Fault(owner_is_cut_from_nodes),
    "cut-from-storage": Fault(owner_is_cut_from_storage),
    "cut-from-both": Fault(owner_is_cut_from_both),
    "standby-lost": Fault(standby_is_lost, keeps_epoch=True),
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
