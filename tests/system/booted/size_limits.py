"""Size limits on XFS, whose quotas the kernels of many machines lack."""

from size_limit import check_home_limits

from ..waiting import wait_until
from .console import switch_console_on
from .network import FLOATING_ADDRESS
from .site import MOUNT_POINT
from .trial import Trial

RESTORED_WITHIN_SECONDS = 30
USE_QUOTAS = r"""grep -q prjquota /etc/holdfast/holdfast.toml ||
    sed -i 's/^\[volume.device\]$/&\nmount_options = "prjquota"/' /etc/holdfast/holdfast.toml
    systemctl restart holdfast-mount"""
SETTINGS = b'format = 1\n[[share]]\nname = "bids"\npath = "bids"\nsize_limit = "24MiB"\n'
BIDS = f"{MOUNT_POINT}/bids"


def mount_with_quotas(trial: Trial) -> None:
    for host in trial.site.roles():
        host.run(USE_QUOTAS)
    trial.site.await_standby()
    trial.owner.run("holdfast volume move 1")
    trial.expect_service()


def homes_have_their_limits(trial: Trial) -> None:
    switch_console_on(trial)
    mount_with_quotas(trial)
    check_home_limits(trial.site.roles()[1].run, FLOATING_ADDRESS)


def limit_follows_the_log(trial: Trial) -> None:
    """All commands run on the standby."""
    mount_with_quotas(trial)
    owner, standby = trial.site.roles()

    def mebibytes(directory: str = BIDS) -> int:
        return int(owner.run(f"df --block-size 1M --output=size {directory} | tail -1"))

    output = standby.run("holdfast share add bids --size-limit 8MiB")
    trial.check("is enforced" in output and mebibytes() == 8, output)
    trial.check(not owner.succeeds(f"head --bytes 12M /dev/zero >{BIDS}/large"), "the limit does not hold")
    wait_until("the full share is reported", lambda: " full" in standby.attempt("holdfast status --check").output, 30)
    standby.write_file("/root/settings.toml", SETTINGS)
    output = standby.run("holdfast apply /root/settings.toml --yes")
    trial.check(mebibytes() == 24, f"the limit is not changed: {output}")

    project = owner.run(f"lsattr -pd {BIDS}").split()[0]
    owner.run(f"xfs_quota -x -c 'limit -p bhard=0 {project}' {MOUNT_POINT}")
    wait_until("the quota is back", lambda: mebibytes() == 24, RESTORED_WITHIN_SECONDS)

    own = f"{MOUNT_POINT}/own"
    standby.run("holdfast share add own")
    owner.run(f"xfs_quota -x -c 'project -s -p {own} 7' -c 'limit -p bhard=5m 7' {MOUNT_POINT}")
    output = standby.run("holdfast share set own --size-limit 9MiB")
    trial.check("XFS project 7" in output, output)
    standby.run("holdfast share remove own; holdfast share remove bids")
    trial.check((mebibytes(own), mebibytes()) == (5, mebibytes(MOUNT_POINT)), "the wrong quota is removed")
