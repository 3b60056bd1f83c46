"""The log entries that work on a tree takes, alone and with a colleague on another node, who may watch the share."""

import filecmp
import json
import pathlib
import shutil
import sys
import time
from functools import partial

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import holdfast, volume_of, wait_until
from devcluster import DevCluster
from file_controls import set_info
from runner import new_client
from smbprotocol.change_notify import ChangeNotifyFlags, FileSystemWatcher
from smbprotocol.file_info import FileInformationClass
from smbprotocol.open import CreateDisposition, CreateOptions
from smbtools import Smbclient, copy_with_rclone

SUBDIRECTORIES = 5
FILES = 8
ITEMS = (1 + SUBDIRECTORIES + SUBDIRECTORIES**2) * (1 + FILES)
ALONE_MAX = 0.02
WITH_COLLEAGUE_MAX = 0.2
# While no other entry comes, the leader adds so many for the changes that a watch needs.
REPORT_ENTRIES_PER_SECOND = 10
# A deletion lists a directory long before it removes it. On a slow machine, unused delegations expire meanwhile.
EXPIRY_ENTRIES_PER_SECOND = 10
LIST_DIRECTORY = 0x1
ANY_CHANGE = 0xFFF
PLAIN = {"persistent": False, "durable": False, "lease": 0}


def write_tree(directory, depth):
    """Returns the paths of the files."""
    directory.mkdir()
    files = [directory / f"file{number}" for number in range(FILES)]
    for file in files:
        file.write_text(str(file))
    for number in range(SUBDIRECTORIES if depth else 0):
        files += write_tree(directory / f"directory{number}", depth - 1)
    return files


def settled_log_index(cluster):
    """Waits until all delegations are returned, so that their entries count."""

    def status():
        return json.loads(holdfast(cluster, "status", "--json"))

    wait_until("no node holds a delegation", lambda: not any(node["delegations"] for node in status()["nodes"]))
    return status()["applied"]


def check_step(cluster, title, budget, work, entries_per_second=0):
    before = settled_log_index(cluster)
    started_at = time.monotonic()
    work()
    seconds = time.monotonic() - started_at
    budget += entries_per_second * seconds / ITEMS
    each = (settled_log_index(cluster) - before) / ITEMS
    print(f"  {title}: {each:.3f} entries, in {seconds:.1f} s", flush=True)
    assert each <= budget


def check_smbclient(cluster, share, source, names, colleague, company, entries_per_second=0):
    client = Smbclient(cluster.address(1), cluster.port, cluster.user, cluster.password, share)
    download = cluster.dir / "download"
    download.mkdir()
    steps = [
        ("copy in", "mkdir tree; cd tree; recurse; prompt; mput *", source),
        ("walk and read", "cd tree; recurse; prompt; mget *", download),
        ("delete", "deltree tree", None),
    ]

    def work(script, directory):
        if colleague:
            colleague.open("colleague.txt").close()
        client.do(script, cwd=directory)

    budget = WITH_COLLEAGUE_MAX if colleague else ALONE_MAX
    for step, script, directory in steps:
        promise = step == "delete" and share == cluster.share
        rate = entries_per_second + (EXPIRY_ENTRIES_PER_SECOND if step == "delete" else 0)
        title = f"{company}, {share}, {step}"
        check_step(cluster, title, budget + promise, partial(work, script, directory), rate)
    assert filecmp.cmpfiles(source, download, names, shallow=False)[0] == names
    assert not list(volume_of(cluster).rglob("tree"))
    shutil.rmtree(download)


def delete_beneath_open_directories(cluster, client, path):
    """Keeps each directory open with DELETE access while it empties it, as Rust's remove_dir_all does on Windows."""
    entry = volume_of(cluster) / path
    kind = CreateOptions.FILE_DIRECTORY_FILE if entry.is_dir() else CreateOptions.FILE_NON_DIRECTORY_FILE
    handle = client.open(path.replace("/", "\\"), disposition=CreateDisposition.FILE_OPEN, options=kind, **PLAIN)
    if entry.is_dir():
        for listed in handle.open.query_directory("*", FileInformationClass.FILE_NAMES_INFORMATION):
            name = listed["file_name"].get_value().decode("utf-16-le")
            if name not in (".", ".."):
                delete_beneath_open_directories(cluster, client, f"{path}/{name}")
    set_info(handle, FileInformationClass.FILE_DISPOSITION_INFORMATION, b"\1")
    handle.close()


def check_other_clients(cluster, source, colleague):
    """rclone opens the share's root before each operation. The colleague's open keeps its node from holding that."""
    kept = colleague.open("colleague.txt")
    copy = partial(copy_with_rclone, cluster, source, f"{cluster.share}/tree", transfers=2)
    check_step(cluster, "with a colleague, rclone", WITH_COLLEAGUE_MAX, copy)
    delete = partial(delete_beneath_open_directories, cluster, new_client(cluster, 1), "tree")
    title = "with a colleague, deletion beneath open directories"
    check_step(cluster, title, WITH_COLLEAGUE_MAX + 1, delete, EXPIRY_ENTRIES_PER_SECOND)
    assert not (volume_of(cluster) / "tree").exists()
    kept.close()


def check_streams_and_deep_paths(cluster, source):
    """A download's mark, and files beneath 40 directories with long names, are decided like any other file."""
    client = Smbclient(cluster.address(1), cluster.port, cluster.user, cluster.password, cluster.share)
    deep = "/".join(f"a-directory-called-{level:02}" for level in range(40))
    (volume_of(cluster) / deep).mkdir(parents=True)
    scripts = {
        "files with a stream": [f"put file0 new{item}; put file0 new{item}:Zone.Identifier" for item in range(ITEMS)],
        "deep files": [f"cd {deep}", *(f"put file0 new{item}" for item in range(ITEMS))],
    }
    for title, commands in scripts.items():
        check_step(cluster, f"alone, {title}", ALONE_MAX, partial(client.do, *commands, cwd=source))
    assert len(list((volume_of(cluster) / deep).iterdir())) == ITEMS
    assert "Zone.Identifier" in client.do(f"allinfo new{ITEMS - 1}")


def main():
    with DevCluster() as cluster:
        source = cluster.dir / "source"
        names = [file.relative_to(source) for file in write_tree(source, 2)]
        (volume_of(cluster) / "plain").mkdir()
        holdfast(cluster, "share", "add", "plain", "--path", "plain", "--not-continuously-available")
        for share in (cluster.share, "plain"):
            check_smbclient(cluster, share, source, names, None, "alone")
        check_streams_and_deep_paths(cluster, source)
        colleague = new_client(cluster, 2)
        for share in (cluster.share, "plain"):
            check_smbclient(cluster, share, source, names, colleague, "with a colleague")
        check_other_clients(cluster, source, colleague)
        root = colleague.open("", access=LIST_DIRECTORY, options=CreateOptions.FILE_DIRECTORY_FILE, **PLAIN)
        # One request is enough: nodes forward their changes for as long as the directory is open.
        FileSystemWatcher(root.open).start(ANY_CHANGE, flags=ChangeNotifyFlags.SMB2_WATCH_TREE)
        for share in (cluster.share, "plain"):
            check_smbclient(cluster, share, source, names, colleague, "with a watch", REPORT_ENTRIES_PER_SECOND)


if __name__ == "__main__":
    main()
