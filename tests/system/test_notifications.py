"""The maintenance services of three hosts report a problem once, and once more when it is over."""

import re
import time

import pytest

from .cluster import NODES
from .waiting import until

ARBITER = 3
PATIENCE = 6
# An arbiter counts as lost only after 10 s of failed requests, which are sent every 2 s. With less patience than that,
# its loss gets a message of its own, after that about the quorum.
PATIENCE_FOR_ARBITER = 18
# A busy machine makes nodes warn of their logs.
SLOW_LOG = re.compile(r"(node \d: )?log: ")


class Services:
    def __init__(self, cluster, patience):
        self.cluster = cluster
        self.patience = patience
        self.inbox = cluster.directory / "inbox"
        self.inbox.touch()
        self.processes = {}

    def configure(self, node):
        """The command delivers in the background, as mail systems do. It fails while `broken<node>` exists."""
        command = self.cluster.script(
            f"notify{node}",
            f"[ ! -e {self.cluster.directory}/broken{node} ] || {{ echo no route; exit 9; }}\n"
            f'line="{node}|$HOLDFAST_STATE|$HOLDFAST_SUBJECT|$(tr "\\n" " ")"\n'
            f'(sleep 0.2; printf "%s\\n" "$line" >>{self.inbox}) &',
        )
        with self.cluster.config(node).open("a") as config:
            config.write(f'[maintenance]\nnotify_command = ["{command}"]\nnotify_after_seconds = {self.patience}\n')

    def arguments(self, node, command):
        return ["maintenance", command, "--state-directory", self.cluster.directory / f"state{node}"]

    def start(self, node):
        self.processes[node] = self.cluster.start_service(node, "maintenance", *self.arguments(node, "serve"))

    def stop(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def await_notifiers(self, node=1):
        until("all hosts notify", lambda: "notify    by node 1, 2, 3" in self.cluster.run(node, "status").stdout)

    def messages(self, pattern):
        return [line for line in self.inbox.read_text().splitlines() if re.search(pattern, line)]

    def expect_once(self, pattern):
        until(f"a message with {pattern}", lambda: self.messages(pattern))
        time.sleep(self.patience + 2)
        found = [line for line in self.messages(pattern) if not SLOW_LOG.search(line)]
        assert len(found) <= 1, self.inbox.read_text()
        message = self.messages(pattern)[0]
        self.inbox.write_text("")
        return message


@pytest.fixture
def patience():
    return PATIENCE


@pytest.fixture
def services(cluster, patience):
    cluster.create(arbiter=ARBITER)
    services = Services(cluster, patience)
    for node in NODES:
        services.start(node)
    until("the service reports", lambda: "nobody is told" in cluster.run(1, "status").stdout)
    for node in NODES:
        services.configure(node)
    services.await_notifiers()
    return services


def test_a_lost_node_is_reported_once_also_across_a_restart_of_the_sender(services):
    cluster = services.cluster
    cluster.kill(1)
    message = services.expect_once(r"\|WARNING\|.*node 1 does not run")
    assert "systemctl start holdfast" in message
    sender = int(message[0])
    services.stop(sender)
    services.start(sender)
    time.sleep(PATIENCE + 2)
    assert not [line for line in services.messages("") if not SLOW_LOG.search(line)]
    cluster.start(1)
    assert services.expect_once(r"\|OK\|.*all problems are over").startswith(f"{sender}|")


@pytest.mark.parametrize("patience", [PATIENCE_FOR_ARBITER])
def test_a_lost_quorum_and_the_end_of_all_nodes_are_reported(services):
    cluster = services.cluster
    cluster.kill(1)
    cluster.kill(ARBITER)
    message = services.expect_once(r"^2\|CRITICAL\|.*no quorum")
    assert "Start the missing nodes" in message and "node 3, the arbiter, does not answer" in message
    cluster.kill(2)
    until("the last host reports", lambda: services.messages(r"^2\|CRITICAL\|.*node 2 does not run"))


def test_another_host_takes_over_from_one_that_cannot_send(services):
    cluster = services.cluster
    broken = cluster.directory / "broken1"
    broken.touch()
    cluster.kill(ARBITER)
    until("host 2 reports", lambda: services.messages(r"^2\|.*the arbiter.*notifications of node 1 fail.*no route"))
    failed = cluster.run(1, *services.arguments(1, "test-notification"))
    assert failed.returncode == 1 and "exit status 9" in failed.stderr
    broken.unlink()
    cluster.administer(1, *services.arguments(1, "test-notification"))
    until("the test arrives", lambda: services.messages(r"^1\|TEST\|"))
    cluster.start(ARBITER)
    services.expect_once(r"\|OK\|")
