"""An administrator's day in the browser, with and without failovers. smbclient confirms each result."""

import re
import subprocess
from collections.abc import Callable
from typing import Protocol

from playwright.sync_api import Error, Route, expect

from ..share_clients import PASSWORD, USER
from ..waiting import until
from .page import ConsolePage

LIMIT_MIB = 8
COLLEAGUE_PASSWORD = "it's <b>new</b>"


class Stage(Protocol):
    """A cluster whose console and shares have one address, which moves between the nodes."""

    def smb_endpoint(self) -> tuple[str, int]: ...

    def holder(self) -> int:
        """The node that has the address."""

    def crash_holder(self) -> None: ...

    def recover(self) -> None:
        """Returns when all nodes are back."""


class Story:
    def __init__(self, console: ConsolePage, stage: Stage, name: str, has_failovers: bool) -> None:
        self.console = console
        self.stage = stage
        self.has_failovers = has_failovers
        self.group = f"{name} staff"
        self.user = f"{name}-lead"
        self.share = name

    def play(self) -> None:
        self.add_department()
        self.rename_share()
        self.restore_folder()
        self.drain()

    def smbclient(self, commands: str, data: bytes = b"", share: str = "", logon: str = "") -> str:
        host, port = self.stage.smb_endpoint()
        logon = logon or f"{self.user}%{COLLEAGUE_PASSWORD}"
        line = ["smbclient", f"//{host}/{share or self.share}", "-p", str(port), "-U", logon, "-c", commands]
        done = subprocess.run(line, input=data, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
        return done.stdout.decode(errors="replace")

    def expect_plan(self, content: str) -> None:
        until(f"a client reads {content!r}", lambda: content in self.smbclient("get plans/plan.txt -"))

    def confirm_with_fault(self, fault: Callable[[Route], None]) -> None:
        """`fault` gets the request that makes the change, which then has no reply."""
        faults = [fault]

        def intercept(route: Route) -> None:
            if faults and (route.request.post_data or "").startswith('{"apply"'):
                faults.pop()(route)
                route.abort("connectionreset")
            else:
                route.continue_()

        self.console.page.route("**/api", intercept)
        self.console.confirm()
        expect(self.console.outcome).to_have_attribute("data-outcome", "unknown")
        self.console.page.unroute_all(behavior="wait")

    def crash_after_request(self, route: Route) -> None:
        self.deliver(route)
        self.stage.crash_holder()

    @staticmethod
    def deliver(route: Route) -> None:
        def is_accepted() -> bool:
            try:
                return route.fetch().status != 503
            except Error as error:
                # A drain can take the address from the node before the node has replied.
                if not re.search("ECONNRESET|socket hang up|Timeout", error.message):
                    raise
                return True

        until("the node accepts the change", is_accepted)

    def confirm_and_lose_reply(self) -> None:
        if self.has_failovers:
            self.confirm_with_fault(self.crash_after_request)
        else:
            self.console.confirm()
        self.console.close_when_done()
        self.stage.recover()

    def add_department(self) -> None:
        console = self.console
        console.go_to("Groups")
        console.press("Add group")
        console.review({"Name": self.group})
        console.confirm()
        console.close_when_done()

        console.go_to("Users")
        console.press("Add user")
        passwords = dict.fromkeys(("Password", "Repeat the password"), COLLEAGUE_PASSWORD)
        console.review({"Name": self.user, **passwords, "Groups": self.group})
        console.expect_command(
            f"holdfast user add {self.user}\nholdfast group members '{self.group}' --add {self.user}"
        )
        console.confirm()
        console.close_when_done()
        expect(console.row("users", self.user)).to_contain_text(self.group)

        console.go_to("Shares")
        console.press("Add share")
        console.check_layout("share-form")
        console.review(
            {
                "Name": self.share,
                "Size limit": str(LIMIT_MIB),
                "Size limit: unit": "MiB",
                "Users and groups": self.group,
            }
        )
        console.expect_command(f"holdfast share add {self.share} --size-limit {LIMIT_MIB}MiB")
        console.check_layout("share-preview")
        self.confirm_and_lose_reply()

        self.smbclient("mkdir plans; put - plans/plan.txt", b"the plan of yesterday")
        self.expect_plan("the plan of yesterday")
        assert "ACCESS_DENIED" in self.smbclient("ls", logon=f"{USER}%{PASSWORD}")
        until("the limit holds", self.is_limit_enforced)

    def is_limit_enforced(self) -> bool:
        upload = self.smbclient("put - large", bytes((LIMIT_MIB + 8) << 20))
        self.smbclient("del large")
        return bool(re.search("DISK_FULL|QUOTA_EXCEEDED", upload))

    def rename_share(self) -> None:
        console = self.console
        old_name, self.share = self.share, f"{self.share} 2027"
        console.follow_link(old_name)
        expect(console.row("rights", self.group)).to_contain_text("Read and write")
        console.check_layout("share")
        console.press("Rename")
        console.review({"New name": self.share})
        console.expect_command(f"holdfast share rename {old_name} '{self.share}'")
        if self.has_failovers:
            # The request never arrives, which the page cannot know. It must say neither "done" nor "failed".
            self.confirm_with_fault(lambda _: self.stage.crash_holder())
            expect(console.outcome).to_contain_text("the cluster does not have this change")
            expect(console.outcome).to_have_attribute("data-outcome", "unknown")
            console.press("Try again")
        else:
            console.confirm()
        console.close_when_done()
        self.stage.recover()
        self.expect_plan("the plan of yesterday")
        assert "BAD_NETWORK_NAME" in self.smbclient("ls", share=old_name)
        assert "ACCESS_DENIED" in self.smbclient("ls", logon=f"{USER}%{PASSWORD}")

    def restore_folder(self) -> None:
        console = self.console
        console.go_to("Snapshots")
        console.press("Take a snapshot")
        console.confirm()
        console.close_when_done()
        until(
            "a client overwrites the plan",
            lambda: "putting file" in self.smbclient("put - plans/plan.txt", b"a mistake"),
        )
        self.expect_plan("a mistake")

        console.go_to("Restore")
        console.page.get_by_label("Share", exact=True).select_option(self.share)
        expect(console.page.locator(".breadcrumbs")).to_have_text(self.share)
        console.press("Restore", console.row("folder", "plans/"))
        console.review({})
        console.expect_command(f"holdfast restore '{self.share}' plans --snapshot")
        if self.has_failovers:
            self.confirm_with_fault(self.crash_after_request)
            # The crash can come before the restore is complete. The next host then says so.
            expect(console.outcome).to_have_attribute("data-outcome", re.compile("done|refused"))
            if console.outcome.get_attribute("data-outcome") == "refused":
                self.stage.recover()
                self.expect_plan("a mistake")
                console.press("Try again")
        else:
            console.confirm()
        console.close_when_done()
        self.stage.recover()
        self.expect_plan("the plan of yesterday")
        expect(console.row("replaced", f"{self.share}/plans")).to_have_count(1)
        console.check_layout("restore")

    def drain(self) -> None:
        """With failovers, the drain takes the address from the node that serves the page."""
        console = self.console
        holder = self.stage.holder()
        node = holder if self.has_failovers else holder % 2 + 1
        console.go_to("Cluster")
        row = console.page.locator(f"#nodes tbody[data-key='{node}']")
        console.press("Drain", row)
        console.expect_command(f"holdfast node drain {node}")
        if self.has_failovers:
            self.confirm_with_fault(self.deliver)
        else:
            console.confirm()
        console.close_when_done()
        expect(row).to_contain_text("drained")
        assert self.stage.holder() != node
        expect(console.page.locator("#origin")).to_contain_text(f"Node {self.stage.holder()},")
        self.expect_plan("the plan of yesterday")
        console.press("Resume", row)
        console.confirm()
        console.close_when_done()
        self.stage.recover()


def play_all(console: ConsolePage, stage: Stage) -> None:
    Story(console, stage, "sales", has_failovers=False).play()
    Story(console, stage, "legal", has_failovers=True).play()
