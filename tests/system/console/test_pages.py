"""Each view in Chromium: its width, names that look like markup, the focus, and 20,000 users."""

import os
import time

import pytest
from playwright.sync_api import expect

from ..loop_node import NODE
from .api import Consoles, account, share, snapshot
from .page import PHONE, open_console

pytestmark = [pytest.mark.root, pytest.mark.slow]

MARKUP = "<img src=x onerror=alert(1)>"
USERS, GROUPS = 20_000, 2_000
# For a busy machine. The quadratic lists took longer than this on an idle one.
REPLY_SECONDS_MAX = 2


def test_each_view_fits_a_phone_and_keeps_names_as_text(new_loop_node):
    node = new_loop_node("btrfs")
    consoles = Consoles(node.cluster)
    consoles.start_maintenance(NODE)
    api = consoles.client(NODE, consoles.add_token("alice", "--administer"))
    long_name = "W" * 64
    api.carry_out(account("add_group", name="staff"))
    for name in ("jane", "joe", long_name):
        api.carry_out(account("add_user", name=name, password="secret"))
        api.carry_out(account("change_members", group="staff", added=[name], removed=[]))
    for name, mebibytes in (("projects", 14), ("photos", 9), ("scans", 4), (long_name, 2)):
        options = {"comment": MARKUP, "size_limit": "20MiB"}
        api.carry_out(
            share("add", name=name, volume=1, options=options, rights={"names": ["staff"], "right": "change"})
        )
        for folder in (MARKUP, "a\u202ebc"):
            (node.volume / name / folder).mkdir()
            (node.volume / name / folder / "file").write_bytes(os.urandom(mebibytes << 19))
    api.carry_out(snapshot({"schedule": {"interval_seconds": 86_400, "keep": 30}}))
    api.carry_out(snapshot("create"))
    node.cluster.client(NODE, share="projects").open("budget.xlsx")

    with open_console(f"http://127.0.0.1:{consoles.port}/", api.token) as console:
        page = console.page
        for view, text in {
            "Cluster": "live",
            "Shares": "of 20 MiB",
            "Users": long_name,
            "Groups": "staff",
            "Snapshots": "every day",
            "Restore": "Restore the whole share",
            "Protection": "No host reports a backup",
            "Sessions": "jane",
            "Open files": "budget.xlsx",
            "Space": "photos",
        }.items():
            console.go_to(view)
            expect(page.get_by_role("main")).to_contain_text(text)
            console.check_layout(view.lower().replace(" ", "-"))
        areas = [
            box["width"] * box["height"] for box in (tile.bounding_box() for tile in page.locator(".treemap a").all())
        ]
        assert areas == sorted(areas, reverse=True) and len(areas) == 4
        console.follow_link("projects")
        for name in (MARKUP, "a\ufffdbc"):
            expect(console.row("folder-sizes", name)).to_contain_text("7.0 MiB")
        console.check_layout("folders")

        console.go_to("Shares")
        console.follow_link("projects")
        expect(page.get_by_role("main")).to_contain_text(MARKUP)
        console.press("Edit")
        node.command("share", "set", "projects", "--comment", "by a colleague")
        console.review({"Description": "mine"})
        expect(console.dialog.get_by_role("alert")).to_contain_text("Somebody else has changed")
        console.press("Cancel")
        assert not page.locator("img").count()

        page.set_viewport_size(PHONE)
        console.press("Menu")
        console.go_to("Users")
        # Rows come and go around the focused button, and its own row changes.
        edit = console.row("users", "joe").get_by_role("button", name="Edit")
        edit.focus()
        api.carry_out(account("add_user", name="anne", password="secret"))
        api.carry_out(account("remove_user", name="jane"))
        api.carry_out(account("set_disabled", name="joe", disabled=True))
        expect(console.row("users", "joe")).to_contain_text("Disabled")
        expect(edit).to_be_focused()
        edit.hover()
        page.mouse.down()
        api.carry_out(account("remove_user", name="anne"))
        page.wait_for_timeout(3_500)
        page.mouse.up()
        expect(console.dialog).to_contain_text("Edit joe")


def test_pages_stay_quick_with_many_users(new_cluster):
    cluster = new_cluster(nodes=(NODE,))
    consoles = Consoles(cluster)
    cluster.add_share()
    users = "".join(f'[[user]]\nname = "user{number:05}"\npassword_hash = "{number:032x}"\n' for number in range(USERS))
    members = [[f"user{number:05}" for number in range(group, USERS, GROUPS // 2)] for group in range(GROUPS)]
    groups = "".join(f'[[group]]\nname = "group{number}"\nmembers = {names}\n' for number, names in enumerate(members))
    settings = cluster.directory / "settings.toml"
    settings.write_text(f"format = 1\n{users}{groups}")
    settings.chmod(0o600)
    cluster.administer(NODE, "apply", settings, "--yes")
    cluster.administer(NODE, "share", "allow", "projects", *(f"group{number}" for number in range(200)))
    api = consoles.client(NODE, consoles.add_token("alice", "--administer"))
    query = {"filter": "", "page": 399}
    for request in (
        {"users": query},
        {"users": query | {"filter": "9"}},
        {"groups": query},
        {"share": "projects"},
        "overview",
    ):
        started = time.monotonic()
        api.call(request)
        print(f"{request}: {time.monotonic() - started:.3f} s")
        assert time.monotonic() - started < REPLY_SECONDS_MAX, request

    with open_console(f"http://127.0.0.1:{consoles.port}/", api.token) as console:
        console.go_to("Users")
        expect(console.page.locator("#count")).to_have_text("20,001 in all, page 1 of 401")
        console.press("Next")
        expect(console.row("users", "user00049")).to_contain_text("group49")
        console.page.get_by_label("Filter").fill("USER19999")
        expect(console.page.locator("#users td:first-child")).to_have_text(["user19999"])
