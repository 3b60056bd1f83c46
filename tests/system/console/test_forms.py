"""The forms that the story does not use, and the backup, in Chromium."""

import pytest
from playwright.sync_api import expect

from ..backups import ResticBackup
from ..loop_node import IN_SUBVOLUME, NODE, SHARE
from ..share_clients import USER
from .api import Consoles
from .page import ConsolePage, open_console

pytestmark = [pytest.mark.root, pytest.mark.slow]


def submit(console: ConsolePage, command: str, fields: dict[str, str] | None = None) -> None:
    if fields is not None:
        console.review(fields)
    console.expect_command(command)
    console.confirm()
    console.close_when_done()


def change_share(console: ConsolePage) -> None:
    console.go_to("Shares")
    console.follow_link(SHARE)
    console.press("Edit")
    fields = {"Size limit": "50", "Days in the recycle bin": "7"}
    submit(console, f"holdfast share set {SHARE} --size-limit 50MiB --recycle-days 7", fields)
    expect(console.page.get_by_role("main")).to_contain_text("7 days")
    console.press("Add entry")
    submit(console, f"share allow {SHARE} {USER} --read", {"Users and groups": USER, "Their right": "Read"})
    console.press("Remove", console.row("rights", USER))
    console.confirm()
    expect(console.outcome).to_contain_text("Not done.")
    expect(console.outcome).to_contain_text("this would leave no entry")
    console.press("Close")
    console.press("Open to all")
    submit(console, f"holdfast share revoke {SHARE} --all")
    expect(console.page.locator("#rights")).to_have_text("Every user may use this share.")


def change_user(console: ConsolePage) -> None:
    console.go_to("Users")
    console.press("Password", console.row("users", USER))
    console.review({"Password": "one", "Repeat the password": "other"})
    expect(console.dialog.get_by_role("alert")).to_have_text("The two passwords differ.")
    submit(console, f"holdfast user passwd {USER}", {"Repeat the password": "one"})
    console.press("Edit", console.row("users", USER))
    console.review({"Groups": "Administrators,absent"})
    console.confirm()
    expect(console.outcome).to_contain_text("Only partly done.")
    console.check_layout("partly-done")
    console.press("Close")
    expect(console.row("users", USER)).to_contain_text("Administrators")


def test_forms_and_a_restore_from_the_backup(new_loop_node):
    node = new_loop_node("btrfs")
    consoles = Consoles(node.cluster)
    node.cluster.add_share(*IN_SUBVOLUME, name=SHARE)
    file = node.volume / SHARE / "file"
    file.write_text("old")
    backup = ResticBackup(node)
    backup.state = ("--state-directory", node.directory / f"state{NODE}")
    backup.set_up()
    backup.copy()
    file.write_text("new")
    consoles.start_maintenance(NODE)

    with open_console(f"http://127.0.0.1:{consoles.port}/", consoles.add_token("alice", "--administer")) as console:
        console.go_to("Protection")
        expect(console.page.get_by_role("region", name="Backup")).to_contain_text("Latest copy")
        console.check_layout("backup")
        console.go_to("Restore")
        console.press("From the backup")
        expect(console.dialog.get_by_label("Copy").get_by_role("option")).to_have_count(2)
        submit(console, f"holdfast restore {SHARE} file --backup latest", {"File or folder": "file"})
        assert file.read_text() == "old"
        console.press("Undo", console.row("replaced", f"{SHARE}/file"))
        submit(console, "holdfast replaced restore")
        assert file.read_text() == "new"

        console.go_to("Snapshots")
        console.press("Add schedule")
        submit(console, "holdfast snapshot schedule --every 1h --keep 30", {"Take a snapshot": "every hour"})
        expect(console.row("schedules", "every hour")).to_contain_text("30")
        change_share(console)
        change_user(console)
