"""smbprotocol against a cluster: leases, durable and persistent opens come back after a lost
connection, those of named streams after the loss of their node, and leases break across nodes.
Persistent ones are given to who offered them."""
import json
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import ROOT, DevCluster, binary
from holdclient import (
    RH,
    RWH,
    STATUS_FILE_LOCK_CONFLICT,
    STATUS_LOCK_NOT_GRANTED,
    STATUS_OBJECT_NAME_COLLISION,
    STATUS_OBJECT_NAME_NOT_FOUND,
    STATUS_SHARING_VIOLATION,
    Capabilities,
    refused,
)
from runner import check, new_client, run
from smbprotocol.exceptions import SMBResponseException
from smbprotocol.open import CreateDisposition


def applied(cluster):
    """The index of the last log entry that node 1 has applied."""
    words = [binary(), "status", "--json", "--node-dir", cluster.node_dir(1)]
    return json.loads(subprocess.run(words, check=True, capture_output=True, timeout=20).stdout)["applied"]


def entries_of_short_opens(cluster, most_unless_persistent=0.5):
    """Where one node works alone, only what must survive it costs log entries. The counts hold on any machine."""
    client = new_client(cluster, 1)
    client.open("first.dat", persistent=False).close()
    time.sleep(1)
    for persistent, most in [(False, most_unless_persistent), (True, 2.4)]:
        before = applied(cluster)
        for _ in range(20):
            client.open("first.dat", persistent=persistent).close()
        each = (applied(cluster) - before) / 20
        check(each <= most, f"{each} log entries to open and close a file, persistent: {persistent}")


def entries_without_delegation(_cluster):
    """An open and a close cost one log entry each."""
    with DevCluster() as cluster:
        settings = cluster.node_dir(1) / "node.toml"
        settings.write_text(settings.read_text().replace("[cluster]\n", "[cluster]\ndelegation = false\n"))
        os.kill(cluster.pid(1), signal.SIGTERM)
        deadline = time.monotonic() + 30
        while "cluster.delegation is off" not in (cluster.node_dir(1) / "log").read_text():
            check(time.monotonic() < deadline, "node 1 does not restart without delegation")
            time.sleep(0.05)
        cluster.wait_all()
        entries_of_short_opens(cluster, most_unless_persistent=2.4)


def lease_and_durable(cluster):
    client = new_client(cluster, 1)
    handle = client.open("durable.dat", persistent=False)
    check(handle.is_durable() and not handle.is_persistent(), "not durable")
    check(handle.lease_state() == RWH, f"lease {handle.lease_state()}")
    handle.write(0, b"before")
    client.drop()
    client.connect(cluster.address(1))
    handle.reconnect(client)
    check(bytes(handle.read(0, 6)) == b"before", "data differs")
    check(handle.lease_state() == RWH, "the lease did not come back")
    client.drop()
    client.connect(cluster.address(3))
    handle.reconnect(client)
    handle.write(0, b"after!")
    handle.close()


def nothing_that_was_not_offered(cluster):
    client = new_client(cluster, 2, capabilities=Capabilities.SMB2_GLOBAL_CAP_LARGE_MTU)
    handle = client.open("plain.dat")
    check(not handle.is_persistent(), "persistent, but the client did not offer it")
    # Leasing is not the client's to offer ([MS-SMB2] 3.3.5.4): who asks by a context is given a lease.
    check(handle.lease_state() == RWH, f"lease {handle.lease_state()}")
    handle.close()


def persistent_on_all_nodes(cluster):
    client = new_client(cluster, 1)
    handle = client.open("persistent.dat", lease=RH)
    check(handle.is_persistent(), "not persistent")
    handle.lock(10, 5)
    for round_number, node in enumerate((2, 3, 1, 3)):
        data = f"round {round_number}".encode()
        handle.write(100, data)
        client.drop()
        client.connect(cluster.address(node))
        handle.reconnect(client)
        check(bytes(handle.read(100, len(data))) == data, "data differs")
    other = new_client(cluster, 2)
    rival = other.open("persistent.dat", persistent=False, durable=False, lease=0)
    refused(lambda: rival.lock(12, 1), STATUS_LOCK_NOT_GRANTED)
    thief = new_client(cluster, 2)
    stolen = thief.open("other.dat", persistent=True)
    stolen.file_id, stolen.create_guid = handle.file_id, uuid.uuid4()
    refused(stolen.reconnect, STATUS_OBJECT_NAME_NOT_FOUND)
    handle.close()
    rival.lock(12, 1)
    rival.close()


def streams_outlive_their_node(cluster):
    """A small stream is kept in its file, a large one apart. The clients learn of the loss by asking.
    What is locked is given back without a lease for reading, as Windows does it."""
    lengths = {"small": 100, "large": 300_000}
    for lost, next_node in ((2, 3), (3, 1)):
        client = new_client(cluster, lost)
        handles = {size: client.open(f"kept{lost}.dat:{size}", lease=RH) for size in lengths}
        for size, handle in handles.items():
            check(handle.is_persistent(), f"the {size} stream's open is not persistent")
            handle.write(0, size.encode() * (lengths[size] // 5))
            handle.lock(0, 5)
        leased = client.open(f"kept{lost}.dat:leased", lease=RH)
        os.kill(cluster.pid(lost), signal.SIGKILL)
        begun = time.monotonic()
        client.connect(cluster.address(next_node), timeout=10)
        for size, handle in handles.items():
            handle.reconnect(client)
            check(handle.lease_state() == 0, f"lease {handle.lease_state()} of a locked stream")
        leased.reconnect(client)
        check(leased.lease_state() == RH, f"lease {leased.lease_state()}")
        print(f"    reclaimed {time.monotonic() - begun:.2f} s after the kill")
        other = new_client(cluster, next_node)
        for size, handle in handles.items():
            data = size.encode() * (lengths[size] // 5)
            check(bytes(handle.read(0, lengths[size])) == data, f"data of the {size} stream differs")
            rival = other.open(handle.name, persistent=False, durable=False, lease=0)
            refused(lambda: rival.write(0, b"stolen"), STATUS_FILE_LOCK_CONFLICT)  # noqa: B023
            handle.write(0, b"after")
            handle.close()
            check(bytes(rival.read(0, 8)) == b"after" + data[5:8], "what was written is not there")
            rival.close()
        cluster.wait_all()


def share_modes_across_nodes(cluster):
    one, two = new_client(cluster, 1), new_client(cluster, 2)
    alone = one.open("alone.dat", share=0, lease=0, persistent=False, durable=False)
    refused(
        lambda: two.open("ALONE.dat", lease=0, persistent=False, durable=False),
        STATUS_SHARING_VIOLATION,
    )
    alone.close()
    two.open("alone.dat", lease=0, persistent=False, durable=False).close()


def same_name_once(cluster):
    """Two nodes, two spellings, one file."""
    clients = [new_client(cluster, node) for node in (1, 2, 3)]
    for number in range(20):
        names = [f"Race{number}.TXT", f"race{number}.txt", f"RACE{number}.txt"]
        results = []

        def create(client, name, results):
            try:
                handle = client.open(
                    name, disposition=CreateDisposition.FILE_CREATE, lease=0,
                    persistent=False, durable=False,
                )
                results.append(handle)
            except SMBResponseException as error:
                results.append(error.status)

        threads = [threading.Thread(target=create, args=(*pair, results)) for pair in zip(clients, names)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        made = [result for result in results if result != STATUS_OBJECT_NAME_COLLISION]
        check(len(results) == 3 and len(made) == 1, f"three FILE_CREATEs of one file: {results}")
        made[0].close()


def breaks_across_nodes(cluster):
    breaks(cluster, 1, 2)


def breaks_on_one_node(cluster):
    breaks(cluster, 3, 3)


def breaks(cluster, holds, contends):
    """A lease held through one node is broken by an open through another, which waits for it."""
    one, two = new_client(cluster, holds), new_client(cluster, contends)
    holder = one.open("broken.dat", persistent=False)
    check(holder.lease_state() == RWH, f"lease {holder.lease_state()}")
    holder.write(0, b"cached")
    done = []
    opener = threading.Thread(
        target=lambda: done.append(two.open("broken.dat", persistent=False, durable=False))
    )
    opener.start()
    key, current, new, wanted = one.breaks.get(timeout=5)
    check((key, current, new, wanted) == (holder.lease_key, RWH, RH, True), "another break")
    time.sleep(0.2)
    check(not done, "the contender did not wait")
    holder.write(0, b"flushed")
    begun = time.monotonic()
    one.acknowledge(key, new)
    opener.join(5)
    check(done, "the contender was not let in")
    print(f"    acknowledged to opened: {(time.monotonic() - begun) * 1e3:.1f} ms")
    check(bytes(done[0].read(0, 7)) == b"flushed", "stale data")
    check(done[0].lease_state() == RH, f"the contender's lease: {done[0].lease_state()}")
    # A write through the second node takes READ from the first, which need not acknowledge.
    done[0].write(0, b"changed")
    key, current, new, wanted = one.breaks.get(timeout=5)
    check((key, current, new) == (holder.lease_key, RH, 0), f"break {current} to {new}")
    if wanted:
        one.acknowledge(key, new)
    check(bytes(holder.read(0, 7)) == b"changed", "stale data")
    done[0].close()
    holder.close()


def mistakes_of_other_programs(_cluster):
    """`holdfast chaos` finds the program that does not repeat a lost request, says so, and finds no mistake elsewhere."""
    clients = ROOT / "tests" / "clients"
    for program, fault, expected, status in (
        (["uploader.py"], "response-lost", "survived (", 0),
        (["editor.py", "--mistake", "replay"], "reset@write:5", "did not send the request again", 1),
    ):
        program = [sys.executable, clients / program[0], *program[1:]]
        options = ["--nodes", "1", "--seed", "3", "--rounds", "1", "--faults", fault]
        done = subprocess.run(
            [binary(), "chaos", *options, "--", *program], check=False, capture_output=True, text=True, timeout=120
        )
        check(expected in done.stdout and done.returncode == status, f"{done.stdout}{done.stderr}")


def faults_beside_other_clients(cluster):
    """`holdfast chaos` on a running cluster leaves it as it was, and the files of other clients open."""
    node = ("--node-dir", cluster.node_dir(1))

    def holdfast(*words):
        words = [str(word) for word in (binary(), *words, *node)]
        return subprocess.run(words, check=True, capture_output=True, text=True, timeout=60).stdout

    def settings():
        return holdfast("share", "list"), holdfast("user", "list"), os.listdir(cluster.dir / "cluster" / "volume")

    other = new_client(cluster, 2)
    held = other.open("held.dat")
    held.write(0, b"before")
    before = settings()
    put = "smbclient //{address}/{share} -p {port} -U '{user}%{password}' -c 'put /etc/hostname name'"
    done = subprocess.run(
        [binary(), "chaos", *node, "--seed", "1", "--rounds", "2", "--faults", "crash,handle-gone@close:1", "--",
         "sh", "-c", f"until {put}; do sleep 0.1; done"],
        check=False, capture_output=True, text=True, timeout=120,
    )
    check(done.returncode == 0 and done.stdout.count(" survived (") == 2, f"{done.stdout}{done.stderr}")
    check(settings() == before, f"{before} became {settings()}")
    check(bytes(held.read(0, 6)) == b"before", "the file of the other client")
    held.close()


TESTS = [
    entries_of_short_opens,
    entries_without_delegation,
    breaks_across_nodes,
    breaks_on_one_node,
    lease_and_durable,
    nothing_that_was_not_offered,
    persistent_on_all_nodes,
    streams_outlive_their_node,
    share_modes_across_nodes,
    same_name_once,
    mistakes_of_other_programs,
    faults_beside_other_clients,
]


if __name__ == "__main__":
    run(TESTS)
