"""Follows a failover on the live page of `holdfast dev`, from the button to the first write, in headless Chromium.

It needs Chromium and the Python package `playwright`: `apt-get install chromium && pip install playwright`. With
--pictures DIR it keeps pictures of the page, as wide as a desk's screen and as a phone's.
"""
import argparse
import os
import pathlib
import re
import shutil
import sys
import threading
import time

from playwright.sync_api import sync_playwright

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from devcluster import DevCluster
from holdclient import Client

STEPS = ["Fault", "Fenced", "Taken over", "Served", "First write"]
PHONE = {"width": 390, "height": 844}
SHARED_ADDRESS = "127.0.0.100"
# Names are text, also if they look like a part of a page. A long one must not squeeze the other columns.
ODD_NAME = "&lt;b&gt;plan" + "_of_the_year" * 19 + ".txt"


class Writer(threading.Thread):
    """A client that writes all the time. When its connection is lost, it connects again and reclaims its open file."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.client = Client(cluster.user, cluster.password, cluster.share, cluster.port)
        self.is_over = False

    def run(self):
        handle = None
        while not self.is_over:
            try:
                self.client.connect(SHARED_ADDRESS)
                handle = handle.reconnect() if handle else self.client.open(ODD_NAME)
                while not self.is_over:
                    handle.write(0, b"data")
                    time.sleep(0.02)
            except Exception:  # noqa: BLE001 - the node may be gone in any way
                time.sleep(0.05)
        self.client.drop()


def see_failover(page, fault):
    """Presses the button of a fault by a slow double click, and waits until the page shows every step after it."""
    page.dblclick(f"button[value='faults/{fault}']", delay=100)
    # On a busy machine, a node may be lost by itself.
    latest = page.locator("#latest article", has_text=f"{fault} of node")
    for step in STEPS:
        latest.locator(".steps b", has_text=step).wait_for(timeout=30_000)
    names = latest.locator(".steps b").all_text_contents()
    assert names[0] == "Fault", names
    assert names.index("Fenced") < names.index("Taken over"), names
    assert page.locator("article h3", has_text=f"{fault} of node").count() == 1, "one gesture has made two faults"
    return latest.locator(".steps li").all_text_contents()


def check_width(page):
    """The long name leaves room for the other columns, and the page is no wider than the screen."""
    cells = page.locator("#files tbody tr", has_text=ODD_NAME).first.locator("td")
    widths = cells.evaluate_all("cells => cells.map(cell => cell.offsetWidth)")
    assert min(widths) > sum(widths) / 8, f"the columns have these widths: {widths}"
    desk = page.viewport_size
    for size in (PHONE, desk):
        page.set_viewport_size(size)
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"the page is wider than {size}"


def check_strangers(browser, address):
    """A page of another origin can neither read this one nor press its buttons."""
    stranger = browser.new_page()
    stranger.goto("about:blank")
    answer = stranger.evaluate(
        "address => fetch(address, { method: 'POST' }).then(answer => answer.status, () => 'refused')",
        address + "faults/crash",
    )
    assert answer == "refused", answer
    stranger.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pictures", type=pathlib.Path)
    pictures = parser.parse_args().pictures
    browser_path = shutil.which("chromium") or os.environ.get("CHROMIUM")
    with DevCluster() as cluster, sync_playwright() as playwright:
        screen = (cluster.dir / "screen").read_text()
        address = re.search(r"http://127\.0\.0\.1:\d+/\w+/", screen).group()
        browser = playwright.chromium.launch(executable_path=browser_path)
        page = browser.new_page(viewport={"width": 1100, "height": 1000})
        problems = []
        page.on("console", lambda message: problems.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.goto(address)
        writer = Writer(cluster)
        writer.start()
        page.locator("#files td", has_text=ODD_NAME).wait_for(timeout=20_000)
        check_width(page)
        for line in see_failover(page, "crash"):
            print(line)
        check_strangers(browser, address)
        if pictures:
            pictures.mkdir(parents=True, exist_ok=True)
            page.screenshot(path=pictures / "desk.png", full_page=True)
            end = page.evaluate("document.getElementById('latest').getBoundingClientRect().bottom + scrollY")
            size = {"x": 150, "y": 0, "width": 800, "height": end + 20}
            page.screenshot(path=pictures / "live-page.png", full_page=True, clip=size)
            page.set_viewport_size(PHONE)
            page.screenshot(path=pictures / "phone.png", full_page=True)
            page.emulate_media(color_scheme="dark")
            page.screenshot(path=pictures / "phone-dark.png", full_page=True)
        cluster.wait_all()
        for line in see_failover(page, "freeze"):
            print(line)
        assert not problems, problems
        writer.is_over = True
        writer.join(10)
        browser.close()
    print("ok")


if __name__ == "__main__":
    main()
