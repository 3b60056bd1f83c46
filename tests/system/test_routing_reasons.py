"""The metrics say why work takes the way through the log."""

import collections
import itertools

import pytest

from .share_clients import VOLATILE, open_directory
from .waiting import until

FILES = 20
NAMES = map(str, itertools.count())


@pytest.fixture
def cluster(cluster):
    cluster.create(metrics=True)
    cluster.add_share()
    return cluster


def routes_of_creates(cluster, client, **how) -> collections.Counter:
    """How many commands have taken each route on node 1, by reason or as "delegated"."""
    before = cluster.metrics(1)
    for name in itertools.islice(NAMES, FILES):
        client.open(name, **how).close()
    grown = {name: value - before.get(name, 0) for name, value in cluster.metrics(1).items()}
    routes = {name.split('"')[1]: count for name, count in grown.items() if "logged_commands_total" in name}
    return collections.Counter(routes, delegated=grown["holdfast_delegated_commands_total"])


def test_each_kind_of_work_names_its_reason(cluster):
    client = cluster.client(1)
    until("a client alone needs no log", lambda: routes_of_creates(cluster, client, **VOLATILE)["delegated"] >= FILES)

    routes = routes_of_creates(cluster, client, lease=0)
    assert routes["persistent_open"] >= FILES and routes["not_delegated"] == 0, routes

    open_directory(cluster.client(2), "", **VOLATILE)
    until(
        "another node is the reason", lambda: routes_of_creates(cluster, client, **VOLATILE)["not_delegated"] >= FILES
    )
