"""Block cloning, offloaded copies, privileges, and what Macs ask of the storage: smbprotocol through two nodes, on XFS
and btrfs. Needs root, for the mounts."""

import fcntl
import os
import pathlib
import signal
import struct
import sys
import time
from unittest import mock

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
import file_controls as fs
import runner
from administration import holdfast, volume_of, wait_until
from devcluster import DevCluster
from holdclient import STATUS_FILE_LOCK_CONFLICT, STATUS_SHARING_VIOLATION, Client, refused
from smbprotocol.create_contexts import SMB2CreateContextRequest
from smbprotocol.open import CreateDisposition, CreateOptions, ImpersonationLevel, Open
from impacket.smbconnection import SMBConnection
from smbtools import run
from storages import mounted

MIB = 1 << 20
# Longer than one piece of a copy, and no multiple of a sector.
DATA = os.urandom(9 * MIB + 700)
READ_DATA, WRITE_DATA = 1, 2
INVALID_PARAMETER, ACCESS_DENIED, PRIVILEGE_NOT_HELD, INVALID_TOKEN = 0xC000000D, 0xC0000022, 0xC0000061, 0xC0000465
SUPPORTS_BLOCK_REFCOUNTING = 0x08000000
INTEGRITY_STREAM = 0x8000
FS_IOC_FIEMAP, FIEMAP_FLAG_SYNC, FIEMAP_EXTENT_SHARED = 0xC020660B, 1, 0x2000


def connect(cluster, node, user="test", share="demo"):
    return Client(user, "pass", share, cluster.port).connect(cluster.address(node), timeout=60)


def open_file(client, name, size=None, **how):
    handle = client.open(name, **{"lease": 0, "persistent": False, "durable": False, **how})
    if size is not None:
        fs.set_size(handle, size)
    return handle


def stored(cluster, name):
    return volume_of(cluster) / name


def is_btrfs(cluster):
    return run("stat", "-f", "-c", "%T", volume_of(cluster)).strip() == "btrfs"


def assert_clone(path):
    """The file has DATA, and shares its whole blocks with another one."""
    assert path.read_bytes() == DATA, f"{path.name} has other data"
    request = bytearray(struct.pack("=QQIIII", 0, len(DATA), FIEMAP_FLAG_SYNC, 0, 64, 0) + bytes(64 * 56))
    with path.open("rb") as file:
        fcntl.ioctl(file, FS_IOC_FIEMAP, request)
    extents = struct.iter_unpack("=16xQ16xI12x", request[32:])
    shared = sum(length for length, flags in extents if flags & FIEMAP_EXTENT_SHARED)
    assert shared >= 9 * MIB, f"{path.name} shares only {shared} bytes"


def fast_clone(cluster):
    stored(cluster, "full.vbk").write_bytes(DATA)
    first = open_file(connect(cluster, 1), "full.vbk")
    assert (
        struct.unpack_from("<I", fs.query_info(first, fs.FILE_SYSTEM, fs.FS_ATTRIBUTE))[0] & SUPPORTS_BLOCK_REFCOUNTING
    )
    refused(lambda: fs.control(first, fs.SET_INTEGRITY, struct.pack("<HHI", 0xFFFF, 0, 1)), INVALID_PARAMETER)
    fs.control(first, fs.SET_INTEGRITY, struct.pack("<HHI", 2, 0, 1))
    client = connect(cluster, 2)
    reader = open_file(client, "full.vbk", access=READ_DATA)
    integrity = fs.control(reader, fs.GET_INTEGRITY)
    assert struct.unpack("<HHIII", integrity) == (2, 0, 1, 4096, 4096)
    (attributes,) = struct.unpack("<32xI4x", fs.query_info(first, fs.FILE, fs.BASIC))
    assert bool(attributes & INTEGRITY_STREAM) == is_btrfs(cluster)
    creator = SMBConnection("files", cluster.address(3), sess_port=cluster.port)
    creator.login(cluster.user, cluster.password)
    tree = creator.connectTree(cluster.share)
    creator.closeFile(tree, creator.createFile(tree, "protected", fileAttributes=INTEGRITY_STREAM))
    assert bool(fs.control(open_file(client, "protected"), fs.GET_INTEGRITY)[0]) == is_btrfs(cluster)
    refused(lambda: fs.control(reader, fs.SET_INTEGRITY, bytes(8)), ACCESS_DENIED)
    for name, code in (("plain.vbk", fs.DUPLICATE_EXTENTS), ("atomic.vbk", fs.DUPLICATE_EXTENTS_EX)):
        # The clone is the first use of this open.
        source = open_file(client, "full.vbk", access=READ_DATA)
        target = open_file(client, name)
        fs.control(target, fs.SET_SPARSE)
        fs.control(target, fs.SET_INTEGRITY, integrity[:8])
        fs.set_size(target, len(DATA))
        for offset, length in ((MIB, 8 * MIB + 4096), (0, MIB)):
            extents = source.file_id + struct.pack("<QQQ", offset, offset, length)
            extended = struct.pack("<Q40sII", 0x30, extents, 1, 0)
            fs.control(target, code, extents if code == fs.DUPLICATE_EXTENTS else extended)
        assert_clone(stored(cluster, name))
    assert struct.unpack("<4xII4xQQI4x", fs.control(target, fs.QUERY_FILE_REGIONS)) == (1, 1, 0, len(DATA), 1)
    fs.control(first, fs.SET_INTEGRITY_EX, struct.pack("<BBHIB7x", 0, 0, 0, 0, 1))
    assert fs.control(reader, fs.GET_INTEGRITY)[:8] == bytes(8)


def token_keeps_the_data_of_its_moment(cluster):
    directory = stored(cluster, "vm")
    directory.mkdir()
    if is_btrfs(cluster):
        run("chattr", "+C", directory)
    (directory / "disk").write_bytes(DATA)
    source = open_file(connect(cluster, 1), r"vm\disk")
    length, token = fs.offload_read(source, 0, 256 * MIB)
    assert length == 9 * MIB + 1024
    _, part = fs.offload_read(source, 512, 1024)
    client = connect(cluster, 2)
    open_file(client, r"vm\disk").write(0, bytes(8192))
    fs.set_size(source, MIB)
    assert fs.offload_write(open_file(client, r"vm\copy", len(DATA)), 0, length, token) == length
    assert_clone(directory / "copy")
    assert fs.offload_write(open_file(client, "was empty"), 0, length, token) == length
    assert stored(cluster, "was empty").read_bytes() == DATA
    for name in ("parts", "parts:stream"):
        target = open_file(client, name)
        target.write(0, b"x" * 4096)
        assert fs.offload_write(target, 0, 4096, part, transfer_offset=512) == 512
        assert fs.offload_write(target, 1024, 2048, token, transfer_offset=9 * MIB) == 1024
        assert fs.offload_write(target, 3072, 4096, fs.ZERO_TOKEN) == 1024
        assert target.read(0, 8192) == DATA[1024:1536] + b"x" * 512 + DATA[-700:] + bytes(324) + b"x" * 1024 + bytes(
            1024
        )
    refused(lambda: fs.offload_write(target, 0, 512, part, transfer_offset=1024), INVALID_PARAMETER)


def token_gives_no_more_than_its_creator_had(cluster):
    first, second = connect(cluster, 1), connect(cluster, 2)
    source = open_file(first, "secret")
    source.write(0, DATA[:4096])
    _, token = fs.offload_read(source, 0, 512)
    target = open_file(second, "target", 4096)
    # Type, magic, volume, offset, length, expiry and secret.
    for position in (3, 8, 16, 25, 33, 42, 48, 79):
        altered = bytearray(token)
        altered[position] ^= 4
        refused(lambda altered=altered: fs.offload_write(target, 0, 512, bytes(altered)), INVALID_TOKEN)
    refused(lambda: fs.offload_write(open_file(connect(cluster, 2, "jane"), "target"), 0, 512, token), INVALID_TOKEN)
    refused(lambda: fs.offload_read(open_file(first, "secret", access=WRITE_DATA), 0, 512), ACCESS_DENIED)
    refused(lambda: fs.offload_write(open_file(first, "target", access=READ_DATA), 0, 512, token), ACCESS_DENIED)
    _, brief = fs.offload_read(source, 0, 512, lifetime_ms=1)
    time.sleep(0.01)
    refused(lambda: fs.offload_write(target, 0, 512, brief), INVALID_TOKEN)
    target.lock(0, 1)
    locked_out = open_file(first, "target")
    refused(lambda: fs.offload_read(locked_out, 0, 512), STATUS_FILE_LOCK_CONFLICT)
    refused(lambda: fs.offload_write(locked_out, 0, 512, token), STATUS_FILE_LOCK_CONFLICT)
    assert target.read(0, 4096) == bytes(4096)
    log = cluster.node_dir(2).rglob
    wait_until(
        "the refusal is audited", lambda: any("offload write" in file.read_text() for file in log("audit.jsonl"))
    )


def offload_write_breaks_a_lease_on_another_node(cluster):
    writer = open_file(connect(cluster, 1), "cached", 1024)
    _, token = fs.offload_read(writer, 0, 512)
    reader = open_file(connect(cluster, 2), "cached", access=READ_DATA, lease=1)
    fs.offload_write(writer, 512, 512, token)
    assert reader.client.breaks.get(timeout=30)[:3] == (reader.lease_key, 1, 0)


def privileges_of_a_group(cluster):
    open_file(connect(cluster, 1), "payroll").write(0, b"figures")
    holdfast(cluster, "acl", "set", "demo/payroll", "--replace", "--full", "test")
    holdfast(cluster, "group", "add", "agents")
    holdfast(cluster, "group", "members", "agents", "--add", "jane")
    intent = CreateOptions.FILE_OPEN_FOR_BACKUP_INTENT
    holdfast(cluster, "privilege", "grant", "agents", "backup-operator")
    jane = connect(cluster, 2, "jane")
    refused(lambda: open_file(jane, "payroll"), ACCESS_DENIED)
    payroll = open_file(jane, "payroll", options=intent)
    assert payroll.read(0, 7) == b"figures"
    refused(lambda: fs.set_info(payroll, fs.VALID_DATA_LENGTH, struct.pack("<Q", 7)), PRIVILEGE_NOT_HELD)
    holdfast(cluster, "privilege", "revoke", "agents", "backup-operator")
    holdfast(cluster, "privilege", "grant", "jane", "manage-volume")
    jane = connect(cluster, 2, "jane")
    refused(lambda: open_file(jane, "payroll", options=intent), ACCESS_DENIED)
    fs.set_info(open_file(jane, "database", MIB), fs.VALID_DATA_LENGTH, struct.pack("<Q", MIB))


def negotiate_apple_copies(client):
    context = SMB2CreateContextRequest()
    context["buffer_name"] = b"AAPL"
    context["buffer_data"] = struct.pack("<IIQQ", 1, 0, 1, 2)
    Open(client.tree, "").create(
        ImpersonationLevel.Impersonation, READ_DATA, 0, 7, CreateDisposition.FILE_OPEN, 0, [context]
    )


def mac_copies_a_whole_file(cluster):
    stored(cluster, "movie").write_bytes(DATA)
    mac, other = connect(cluster, 1), connect(cluster, 2)
    streams = {":AFP_Resource": DATA[:60_000], ":tag\uf022colour": b"red"}
    for name, content in streams.items():
        open_file(other, "movie" + name).write(0, content)
    source, target = open_file(mac, "movie"), open_file(mac, "movie copy", 10 * MIB)
    fs.set_info(source, fs.FULL_EA, struct.pack("<IBBH", 0, 0, 1, 1) + b"A\0b")
    basic = struct.Struct("<Q8xQ8xI4x")
    metadata = (130 * 10**15, 131 * 10**15, 0x22)
    fs.set_info(source, fs.BASIC, basic.pack(*metadata))
    assert fs.copy_without_chunks(source, target) == 0, "a client that is no Mac has asked for nothing"
    negotiate_apple_copies(mac)
    refused(lambda: fs.copy_without_chunks(source, source), INVALID_PARAMETER)
    exclusive = open_file(other, "movie copy:AFP_Resource", access=READ_DATA, share=4)
    refused(lambda: fs.copy_without_chunks(source, target), STATUS_SHARING_VIOLATION)
    exclusive.close()
    assert fs.copy_without_chunks(source, target) == len(DATA)
    target.close()
    assert_clone(stored(cluster, "movie copy"))
    copy = open_file(other, "movie copy", share=0)
    assert basic.unpack(fs.query_info(copy, fs.FILE, fs.BASIC)) == metadata
    assert b"A\0b" in fs.query_info(copy, fs.FILE, fs.FULL_EA)
    for name, content in streams.items():
        assert open_file(other, "movie copy" + name, access=READ_DATA, share=4).read(0, 65_536) == content
    sparse = open_file(mac, "sparse")
    fs.control(sparse, fs.SET_SPARSE)
    sparse.write(MIB, b"island")
    fs.set_size(sparse, 5 << 30)
    fs.copy_without_chunks(sparse, open_file(mac, "sparse copy"))
    assert open_file(other, "sparse copy").read(MIB - 1, 8) == b"\0island\0"
    assert stored(cluster, "sparse copy").stat().st_size == 5 << 30


def time_machine_sees_its_limit(cluster):
    directory = stored(cluster, "backups")
    # 104 MiB. The second bundle has more bands than are sampled.
    for bundle, count, size in (("a.incomplete", 3, 8 * MIB), ("b.sparsebundle", 1280, 65_536)):
        bands = directory / bundle / "bands"
        bands.mkdir(parents=True)
        for number in range(count):
            with (bands / f"{number:x}").open("wb") as band:
                band.truncate(size)
    (directory / "no bundle").write_bytes(bytes(MIB))
    holdfast(cluster, "share", "add", "backups", "--path", "backups", "--time-machine-limit", 200 * MIB)
    first, second = (open_file(connect(cluster, node, share="backups"), "no bundle") for node in (1, 2))
    assert fs.total_and_free(first) == (200 * MIB, 96 * MIB)
    os.truncate(directory / "a.incomplete/bands/0", 150 * MIB)
    assert fs.total_and_free(second) == (200 * MIB, 0)
    wait_until("the first node measures again", lambda: fs.total_and_free(first) == (200 * MIB, 0), 90)


def token_outlives_its_node_but_not_its_lifetime(cluster):
    victim = cluster.leader() % 3 + 1
    source = open_file(connect(cluster, victim), "survivor")
    source.write(0, DATA[:4096])
    _, token = fs.offload_read(source, 0, 4096, lifetime_ms=120_000)
    clones = stored(cluster, ".holdfast/offload")
    lasting = set(clones.iterdir())
    fs.offload_read(source, 0, 4096, lifetime_ms=1)
    os.kill(cluster.pid(victim), signal.SIGKILL)
    wait_until("the expired clone is removed", lambda: set(clones.iterdir()) <= lasting)
    target = open_file(connect(cluster, victim % 3 + 1), "after failover", 4096)
    assert fs.offload_write(target, 0, 4096, token) == 4096
    assert target.read(0, 4096) == DATA[:4096]


TESTS = [
    fast_clone,
    token_keeps_the_data_of_its_moment,
    token_gives_no_more_than_its_creator_had,
    offload_write_breaks_a_lease_on_another_node,
    privileges_of_a_group,
    mac_copies_a_whole_file,
    time_machine_sees_its_limit,
    token_outlives_its_node_but_not_its_lifetime,
]


def main():
    if os.geteuid() != 0 or not pathlib.Path("/dev/loop-control").exists():
        print("left out: nothing can be mounted without root and loop devices")
        return
    failed = 0
    for kind in ("xfs", "btrfs"):
        print(kind, flush=True)
        with mounted(kind) as mount, mock.patch("tempfile.tempdir", str(mount)), DevCluster() as cluster:
            holdfast(cluster, "user", "add", "jane", input="pass\n")
            holdfast(cluster, "audit", "set", "refusals")
            failed += runner.run_each(TESTS, cluster, cluster)
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
