"""The backup of a sole node, to either kind of target, and servers for restic on loopback. Needs root."""

import json
import os
import re
import subprocess
import urllib.request

from .processes import free_ports, run, spawn
from .waiting import until

SECRET = "the-secret-of-the-target"


class Backup:
    def __init__(self, node):
        self.node = node
        self.recovery_key = node.directory / "recovery.key"
        self.state = ("--state-directory", node.directory / "state")
        self.directory = node.volume / ".holdfast/backup"
        self.settings = node.volume / ".holdfast/backup-target"

    def attempt(self, *options):
        return self.node.attempt("backup", "run", *self.state, *options, timeout=900)

    def copy(self, *options):
        """The bytes that were sent, and the seconds."""
        done = self.attempt(*options)
        assert done.returncode == 0, done.stdout
        size, unit, seconds = re.search(r"complete: ([\d.]+) (\w+) sent in ([\d.]+) s", done.stdout).groups()
        return float(size) * {"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}.get(unit, 1), float(seconds)

    def copies(self):
        return json.loads(self.node.command("backup", "list", "--json", *self.state))

    def missing(self):
        gaps = json.loads(self.node.command("backup", "missing", "--json", *self.state))
        return {gap["path"]: gap["cause"] for gap in gaps}

    def findings(self):
        return self.node.attempt("status", "--check").stdout

    def snapshots(self):
        return list(self.directory.glob("*-*"))

    def restore_from(self, source, node, *options, env=None):
        settings = ("--settings", node.directory / "settings.toml", "--state-directory", node.directory / "state")
        return node.attempt("backup", "restore", *source, *settings, "--yes", *options, env=env)


class SiteBackup(Backup):
    def __init__(self, node, site):
        super().__init__(node)
        self.site = site

    def set_up(self, every="1h"):
        options = ("--every", every, "--recovery-key", self.recovery_key, "--yes", *self.state)
        key = self.node.command("backup", "set", self.site.destination, *options).split()[-1]
        site = self.site
        run(site.program, "backup", "accept", site.copies_directory, "--key", key, "--authorized-keys", site.keys)

    def request(self, line, data=b""):
        """Uses the cluster's key as an attacker on the cluster could."""
        options = ["-F", "none", "-i", "key", "-oUserKnownHostsFile=known_hosts", "-oIdentitiesOnly=yes"]
        command = ["ssh", *options, self.site.destination, line]
        return subprocess.run(command, cwd=self.settings, input=data, capture_output=True)

    def restore(self, node, *options):
        source = (self.site.destination, self.site.copies_directory)
        return self.restore_from(source, node, *options, env=self.site.administrator)


class ResticBackup(Backup):
    def __init__(self, node, target=None, *access, env=None):
        super().__init__(node)
        self.repository = node.directory / "repository"
        self.target, self.access, self.administrator = target or self.repository, access, env

    def attempt_set_up(self, *options, every="1h"):
        options = ("--every", every, "--recovery-key", self.recovery_key, "--yes", *self.access, *self.state, *options)
        return self.node.attempt("backup", "set", self.target, *options)

    def set_up(self, *options, every="1h"):
        done = self.attempt_set_up(*options, every=every)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def restore(self, node, *options):
        return self.restore_from((self.target,), node, *self.access, *options, env=self.administrator)

    def restic(self, *words):
        """Runs restic on the repository's directory, as the manual does."""
        password = f"grep AGE-SECRET-KEY {self.recovery_key}"
        return run("restic", "--no-cache", "--repo", self.repository, "--password-command", password, *words)


def start_server(exits, log, line, url, env=None):
    def answers():
        try:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5)
        except OSError as error:
            return getattr(error, "code", 503) != 503
        return True

    with log.open("w") as output:
        spawn(exits, line, stdout=output, stderr=output, env=env)
    until("the server answers", answers)


def start_s3(exits, directory, address="127.0.0.1"):
    """Starts MinIO. Returns the target and its credentials."""
    (port,) = free_ports(1)
    settings = {"MINIO_ROOT_USER": "holdfast", "MINIO_ROOT_PASSWORD": SECRET, "MINIO_BROWSER": "off"}
    settings |= {"MINIO_UPDATE": "off", "HOME": str(directory)}
    line = ["minio", "server", "--quiet", "--address", f"{address}:{port}", directory / "s3"]
    url = f"http://{address}:{port}"
    start_server(exits, directory / "s3.log", line, f"{url}/minio/health/cluster", os.environ | settings)
    return f"s3:{url}/files", f"AWS_ACCESS_KEY_ID=holdfast\nAWS_SECRET_ACCESS_KEY={SECRET}\n"


def start_append_only_rest(exits, directory):
    """Serves restic's REST protocol from `directory`/repository. Returns the target and its credentials."""
    (port,) = free_ports(1)
    line = ["rclone", "serve", "restic", "--config", os.devnull, "--append-only", "--cache-objects=false"]
    line += ["--addr", f"127.0.0.1:{port}", "--user", "holdfast", "--pass", SECRET, directory / "repository"]
    start_server(exits, directory / "rest.log", line, f"http://127.0.0.1:{port}/")
    return f"rest:http://127.0.0.1:{port}/", f"RESTIC_REST_USERNAME=holdfast\nRESTIC_REST_PASSWORD={SECRET}\n"
