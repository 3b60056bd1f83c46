"""The console in headless Chromium: logon, many open files, its actions, and a real failover.

With --pictures DIR it keeps screenshots, as wide as a desktop's screen and as a phone's."""

import argparse
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time

from playwright.sync_api import expect, sync_playwright

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
from administration import attempt, holdfast, volume_of, wait_until
from devcluster import DevCluster, binary, free_port
from holdclient import refused
from runner import new_client
from smbtools import Smbclient, run

DESKTOP = {"width": 1100, "height": 900}
PHONE = {"width": 390, "height": 844}
MARKUP = "<img src=x onerror=alert(1)>.txt"
FILE_CLOSED = 0xC0000128


def enable_consoles(cluster, port):
    """Node 1 gets HTTPS, the others plain HTTP on loopback."""
    key, certificate = cluster.dir / "key.pem", cluster.dir / "certificate.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=console"
    run(*request.split(), "-keyout", key, "-out", certificate)
    for node in (2, 3, 1):
        file = cluster.node_dir(node) / "node.toml"
        before = re.sub(r"\[console\]\nlisten = .*\n", "", file.read_text())
        file.write_text(f'{before}\n[console]\nlisten = "192.0.2.1:{port}"\n')
        checked = subprocess.run([binary(), "config", "check", "-c", file], capture_output=True, text=True, check=False)
        assert checked.returncode and "unencrypted" in checked.stderr + checked.stdout, checked
        tls = f'certificate = "{certificate}"\nkey = "{key}"\n' if node == 1 else ""
        file.write_text(f'{before}\n[console]\nlisten = "{cluster.address(node)}:{port}"\n{tls}')
        pid = cluster.pid(node)
        os.kill(pid, signal.SIGTERM)
        wait_until("the node restarts", lambda node=node, pid=pid: cluster.pid(node) != pid)
        cluster.wait_all()


def check_guards(cluster, port, token):
    def status(secret, body='"overview"', **headers):
        with contextlib.closing(http.client.HTTPConnection(cluster.address(3), port, timeout=20)) as connection:
            connection.request("POST", "/api", body, {"Authorization": f"Bearer {secret}", **headers})
            return connection.getresponse().status

    viewer = holdfast(cluster, "console", "add-token", "viewer", "--read-only", node=3).strip()
    assert status(viewer) == 200
    drain = {"change": {"node": {"drain_node": "2"}}, "attempt": {"id": "1", "age_millis": 0, "cursor": ""}}
    assert status(viewer, json.dumps({"apply": drain})) == 403
    assert status(token, Origin="http://other.example") == 403
    assert status(token, Host="other.example") == 403
    assert status(token, '{"begin_fault": "2"}') == 400
    assert status(token, " " * 66_000) == 413
    holdfast(cluster, "console", "remove-token", "viewer", node=3)
    assert [status(viewer) for _ in range(6)] == [401] * 5 + [429]
    assert status(token) == 200, "wrong tokens from the same address lock a valid one out"


def check_proxy(cluster, port, token):
    """nginx with the configuration of the manual, in front of node 1."""
    manual = (pathlib.Path(__file__).resolve().parents[2] / "docs/console.md").read_text()
    server = manual.split("```nginx\n")[1].split("```")[0]
    proxy = f"127.0.0.1:{free_port()}"
    for example, actual in {
        "listen 443": f"listen {proxy}",
        "192.0.2.1:9443": f"{cluster.address(1)}:{port}",
        "/etc/nginx/console.crt": "certificate.pem",
        "/etc/nginx/holdfast-ca.crt": "certificate.pem",
        "/etc/nginx/console.key": "key.pem",
        "node1.example.org": "console",
    }.items():
        server = server.replace(example, actual)
    buffers = "".join(f"{kind}_temp_path nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = "daemon off; master_process off; pid nginx.pid; events {}"
    (cluster.dir / "nginx.conf").write_text(f"{main} http {{ access_log off; {buffers}\n{server} }}")
    context = ssl.create_default_context(cafile=cluster.dir / "certificate.pem")
    context.check_hostname = False
    with subprocess.Popen(["nginx", "-e", "stderr", "-p", cluster.dir, "-c", "nginx.conf"]) as nginx:
        try:
            wait_until("nginx listens", (cluster.dir / "nginx.pid").exists)
            with contextlib.closing(http.client.HTTPSConnection(proxy, timeout=20, context=context)) as connection:
                headers = {"Authorization": f"Bearer {token}", "Origin": f"https://{proxy}"}
                connection.request("POST", "/api", '"overview"', headers)
                assert connection.getresponse().status == 200
        finally:
            nginx.terminate()


@contextlib.contextmanager
def many_open_files(cluster, count):
    (volume_of(cluster) / "many").mkdir()
    for number in range(count):
        (volume_of(cluster) / f"many/{number}.dat").touch()
    command = ["stdbuf", "-oL", *map(str, Smbclient.of(cluster, 3).call)]
    with (
        open(cluster.dir / "opened", "w") as output,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, text=True) as holder,
    ):
        holder.stdin.write("".join(f"open many/{number}.dat\n" for number in range(count)))
        # smbclient does not look at the lines in its buffer until more input arrives.
        holder.stdin.write("\n" * 8192)
        holder.stdin.flush()
        wait_until(
            "all files are open", lambda: (cluster.dir / "opened").read_text().count("fnum") == count, 20 + count / 20
        )
        yield


class ConsoleTest:
    def __init__(self, cluster, page, pictures):
        self.cluster, self.page, self.pictures = cluster, page, pictures

    def picture(self, name):
        for device, size in (("phone", PHONE), ("desktop", DESKTOP)):
            self.page.set_viewport_size(size)
            assert self.page.evaluate("() => document.documentElement.scrollWidth") <= size["width"], name
            if self.pictures:
                self.page.screenshot(path=self.pictures / f"{name}-{device}.png", full_page=name == "failover")

    def go_to(self, name):
        self.page.get_by_role("navigation").get_by_role("link", name=name).click()

    def operate(self, button):
        """Presses the button of a row, and confirms."""
        dialog = self.page.get_by_role("dialog")
        button.click()
        dialog.locator("button.primary, button.danger").click()
        expect(dialog.get_by_role("status")).to_have_attribute("data-outcome", "done")
        dialog.get_by_role("button", name="Close").click()

    def log_on(self, token):
        self.page.get_by_label("Token").fill(token)
        self.page.get_by_role("button", name="Log on").click()

    def files(self, count):
        page = self.page
        (volume_of(self.cluster) / MARKUP).touch()
        owner = new_client(self.cluster, 1)
        handle = owner.open(MARKUP.replace("<", "\uf023").replace(">", "\uf024"))
        started = time.monotonic()
        self.go_to("Open files")
        expect(page.locator("#count")).to_contain_text(f"{count + 1:,} in all")
        print(f"{count + 1} open files are listed after {time.monotonic() - started:.2f} s")
        page.get_by_role("button", name="Next").click()
        expect(page.locator("#count")).to_contain_text("page 2 of")
        page.get_by_label("Filter").fill("ONERROR")
        expect(page.locator("#files tbody td:first-child")).to_have_text([f"demo/{MARKUP}"])
        self.operate(page.get_by_role("button", name="Close"))
        expect(page.locator("#count")).to_have_text("0 in all")
        refused(lambda: handle.write(0, b"x"), FILE_CLOSED)
        page.get_by_label("Filter").fill("")
        owner.drop()

    def failover(self):
        cluster, page = self.cluster, self.page
        client = new_client(cluster, 2)
        handle = client.open("budget.xlsx", share=1)
        handle.write(0, b"saved")
        threading.Thread(target=attempt, args=(Smbclient.of(cluster, 1), "get budget.xlsx -"), daemon=True).start()
        first = page.locator("#files tbody").first
        expect(first).to_contain_text("waiting: test at 127.0.0.1 opens it")
        expect(first).to_contain_text("to acknowledge a lease break")
        self.picture("files")
        # The console learns the addresses of clients every 2 s.
        time.sleep(5)
        os.kill(cluster.pid(2), signal.SIGSTOP)
        expect(first).to_contain_text("reserved for its disconnected client")
        expect(first.locator("td[data-label=Client]")).to_have_text("127.0.0.1")
        self.go_to("Cluster")
        expect(page.locator("#failovers")).to_contain_text("still wait for their clients")
        client.drop()
        handle.reconnect(client.connect(cluster.address(1)))
        assert handle.read(0, 5) == b"saved"
        expect(page.locator("#failovers")).to_contain_text("handles reconnected: 1; closed or expired: 0")
        expect(page.locator("#failovers")).to_contain_text("has restarted")
        expect(page.locator("#headline")).to_have_text("All nodes are healthy.")
        expect(page.locator("#peak")).to_have_text(re.compile(r"peak: (?!0\. ).* Failovers \(dashed\): 1"))
        expect(page.locator("#nodes td[data-label=Version]")).to_have_text([re.compile(r"\d+\.\d+")] * 3)
        self.picture("failover")
        handle.close()
        client.drop()

    def shares(self):
        cluster, page = self.cluster, self.page
        (volume_of(cluster) / "gone").mkdir()
        holdfast(cluster, "share", "add", "gone", "--path", "gone")
        (volume_of(cluster) / "gone").rmdir()
        self.go_to("Shares")
        expect(page.locator("#shares td[data-label=Free]").first).to_have_text(re.compile(r"[\d.]+ [KMGT]iB"))
        expect(page.locator("#shares .problem").first).to_contain_text("its free space is unknown")
        self.picture("shares")

    def actions(self, count):
        page = self.page
        self.go_to("Sessions")
        session = page.locator("#sessions tbody", has=page.get_by_role("cell", name=str(count), exact=True))
        self.operate(session.get_by_role("button", name="End"))
        expect(session).to_have_count(0)
        self.go_to("Cluster")
        self.operate(page.get_by_role("button", name="Drain").nth(2))
        expect(page.locator("[data-health=WARNING] #headline code")).to_have_text("holdfast node resume 3")
        self.picture("warning")
        assert not self.cluster.listens(3)
        self.operate(page.get_by_role("button", name="Resume"))
        self.cluster.wait_all()
        audit = self.cluster.node_dir(1) / "audit/audit.jsonl"
        wait_until("four actions are audited", lambda: audit.read_text().count("console:alice") == 4)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pictures", type=pathlib.Path, metavar="DIR")
    parser.add_argument("--files", type=int, default=10_000)
    arguments = parser.parse_args()
    expect.set_options(timeout=30_000)
    with DevCluster() as cluster, sync_playwright() as playwright:
        port = free_port()
        enable_consoles(cluster, port)
        token = holdfast(cluster, "console", "add-token", "alice").strip()
        check_guards(cluster, port, token)
        check_proxy(cluster, port, token)
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(viewport=DESKTOP, ignore_https_errors=True)
        address = f"https://{cluster.address(1)}:{port}/"
        problems = []
        page.on("pageerror", lambda error: problems.append(error))
        page.on("request", lambda request: request.url.startswith(address) or problems.append(request.url))
        page.on("dialog", lambda dialog: problems.append(dialog))
        page.goto(address)
        test = ConsoleTest(cluster, page, arguments.pictures)
        test.log_on("wrong")
        expect(page.get_by_role("alert")).to_contain_text("token is wrong")
        test.picture("logon")
        test.log_on(token)
        with many_open_files(cluster, arguments.files):
            test.files(arguments.files)
            test.failover()
            test.actions(arguments.files)
        test.shares()
        holdfast(cluster, "console", "remove-token", "alice")
        expect(page.get_by_label("Token")).to_be_visible()
        assert not problems, problems


if __name__ == "__main__":
    main()
