"""What the helper and `setup` make of a host's DRBD, disk and btrfs. Scripts stand in for DRBD."""

import subprocess

import pytest

from .fake_drbd import DEVICE, DRBD_9, DRBD_9_FOR_MAINLINE, FakeDrbdHost, ask_helper, start_sole_server
from .test_dead_file_systems import shut_down

pytestmark = pytest.mark.root

NO_AUTO_PROMOTION = "echo 'options { auto-promote no; }' >/run/drbd/options"


@pytest.fixture
def cluster(new_cluster):
    return new_cluster(nodes=(1,), hosts=FakeDrbdHost)


def start_helper(cluster) -> subprocess.Popen:
    cluster.configure(settings=DEVICE)
    return cluster.start_service(1, "helper", "mount-helper")


def follow(cluster, policy: str) -> None:
    assert "Ok" in ask_helper(cluster, {"Reconnect": policy})


@pytest.mark.parametrize("helper_restarts", [False, True])
@pytest.mark.parametrize(("module", "version_code"), [(DRBD_9, "0x09020c"), (DRBD_9_FOR_MAINLINE, "0x08040b")])
def test_drbd_9_does_not_keep_a_discard_that_the_log_has_withdrawn(cluster, module, version_code, helper_restarts):
    host = cluster.hosts
    host.load_module(module, version_code)
    helper = start_helper(cluster)
    follow(cluster, "Discard")
    assert host.has("discards")
    if helper_restarts:
        helper.kill()
        helper.wait()
        start_helper(cluster)
    follow(cluster, "Keep")
    assert host.has("connecting") and not host.has("discards")


@pytest.mark.parametrize(("version_code", "promoted"), [("0x090304", "r0"), ("0x08040b", "0")])
def test_drbd_9_that_calls_itself_8_4_gets_the_commands_that_its_tools_speak(cluster, version_code, promoted):
    """DRBD 9 promotes a resource, and 8.4 a device."""
    cluster.hosts.load_module(DRBD_9_FOR_MAINLINE, version_code)
    cluster.hosts.shell(NO_AUTO_PROMOTION)
    start_sole_server(cluster)
    assert cluster.hosts.shell("cat /run/drbd/primary") == promoted


def propose_setup(cluster) -> str:
    """Without `--yes`, the command only says what it would do."""
    cluster.hosts.shell(f"""rm /dev/drbd0; mkdir -p /run/systemd/system /var/lib/holdfast /etc/holdfast
        mkdir -p /etc/systemd/system; touch /etc/systemd/system/holdfast.service
        id holdfast || useradd --system holdfast; chown holdfast /var/lib/holdfast
        ip link add lan type veth peer name switch; ip address add 192.0.2.1/24 dev lan
        ip link set lan up; ip link set switch up; blockdev --flushbufs {cluster.hosts.disk}""")
    options = ["--alone", "--address", "192.0.2.1", "--disk", cluster.hosts.disk, "--file-system", "btrfs"]
    command = [*cluster.hosts.service_prefix(1), cluster.programs[1], "setup", *options]
    done = subprocess.run(command, input="", stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 1, done.stdout
    return done.stdout


def test_setup_does_not_offer_to_format_a_disk_for_drbd_9_that_calls_itself_8_4(cluster):
    cluster.hosts.load_module(DRBD_9_FOR_MAINLINE, "0x090304")
    output = propose_setup(cluster)
    assert "this host has DRBD 9" in output and "FORMAT" not in output


@pytest.mark.parametrize("has_data", [False, True])
def test_setup_says_if_a_disk_without_a_signature_is_not_blank(cluster, has_data):
    if has_data:
        cluster.hosts.shell(f"dd if=/dev/urandom of={cluster.hosts.disk} bs=1M seek=100 count=16 conv=fsync")
    output = propose_setup(cluster)
    assert "FORMAT" in output
    assert ("NOT BLANK" in output) == has_data


def test_the_helper_does_not_take_a_btrfs_that_has_shut_down_for_a_mount(cluster):
    start_sole_server(cluster)
    cluster.kill(1)
    assert "Mounted" in ask_helper(cluster, "Inspect")["Ok"]["mount"]
    shut_down(f"/proc/{cluster.hosts.pid}/root{cluster.volume}")
    assert ask_helper(cluster, "Inspect")["Ok"]["mount"] == "Unusable"
