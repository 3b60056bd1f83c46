"""The console's page in Chromium, as an administrator uses it."""

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import Locator, Page, expect, sync_playwright

from ..waiting import PATIENCE_SECONDS

DESKTOP = {"width": 1280, "height": 860}
PHONE = {"width": 360, "height": 760}


class ConsolePage:
    def __init__(self, page: Page) -> None:
        self.page = page
        self.dialog = page.get_by_role("dialog")
        self.outcome = self.dialog.get_by_role("status")

    def go_to(self, view: str) -> None:
        self.page.get_by_role("navigation").get_by_role("link", name=view, exact=True).click()
        expect(self.page.get_by_role("heading", level=1)).to_have_text(view)

    def follow_link(self, name: str) -> None:
        self.page.get_by_role("table").get_by_role("link", name=name, exact=True).click()

    def row(self, table: str, text: str) -> Locator:
        return self.page.locator(f"#{table} tbody", has=self.page.locator("td:first-child", has_text=text))

    def press(self, label: str, within: Locator | None = None) -> None:
        (within or self.page).get_by_role("button", name=label, exact=True).click()

    def review(self, fields: dict[str, str]) -> None:
        """Fills in the open form, by the labels of its fields."""
        for label, value in fields.items():
            field = self.dialog.get_by_label(label, exact=True)
            is_list = field.evaluate("element => element.tagName") == "SELECT"
            field.select_option(label=value) if is_list else field.fill(value)
        self.press("Review", self.dialog)

    def expect_command(self, command: str) -> None:
        expect(self.dialog.locator("pre")).to_contain_text(command)

    def confirm(self) -> None:
        self.dialog.locator("button.primary, button.danger").click()

    def close_when_done(self) -> None:
        expect(self.outcome).to_have_attribute("data-outcome", "done")
        self.press("Close", self.dialog)

    def check_layout(self, name: str) -> None:
        """Nothing is wider than a phone or a desktop. With CONSOLE_PICTURES, that directory gets screenshots."""
        for device, size in (("phone", PHONE), ("desktop", DESKTOP)):
            self.page.set_viewport_size(size)
            widths = "[document.documentElement, ...document.querySelectorAll('dialog, .card')]"
            assert self.page.evaluate(f"() => {widths}.every(part => part.scrollWidth <= part.clientWidth)"), (
                name,
                device,
            )
            if directory := os.environ.get("CONSOLE_PICTURES"):
                self.page.screenshot(path=Path(directory, f"{name}-{device}.png"), full_page=not self.dialog.count())


@contextlib.contextmanager
def open_console(url: str, token: str) -> Iterator[ConsolePage]:
    """Fails if the page's script fails, breaks its security policy, or asks another server."""
    expect.set_options(timeout=PATIENCE_SECONDS * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport=DESKTOP, ignore_https_errors=True)
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        problems = []
        page.on("pageerror", lambda error: problems.append(error))
        page.on("dialog", lambda dialog: problems.append(dialog.message) or dialog.dismiss())
        page.on("request", lambda request: request.url.startswith(url) or problems.append(request.url))
        page.on("console", lambda message: "Content Security Policy" in message.text and problems.append(message.text))
        page.goto(f"{url}#token={token}")
        try:
            yield ConsolePage(page)
        except BaseException as error:
            error.add_note(f"problems of the page: {problems}\n{page.locator('body').inner_text()}")
            raise
        assert not problems, problems
        assert token not in page.url
