"""A join token yields the key of a node, so it ends as soon as it is not needed any more."""

import pytest

from .waiting import until

REFUSAL = "was used already, or has expired"


@pytest.fixture
def first(new_cluster):
    """A sole node with certificates, which hands out those of other nodes."""
    first = new_cluster(nodes=(1,))
    first.initialize(certificates=True)
    return first


@pytest.fixture
def redeem(new_cluster):
    def redeem(token, node):
        joining = new_cluster(nodes=(node,))
        joining.configure(certificates=True)
        return joining.run(node, "cluster", "init", "--join", "--token", input=token)

    return redeem


def token_for(first, node):
    return first.administer(
        1, "cluster", "certificates", "token", "--authority", first.authority, "--node", node
    ).stdout


def start(first):
    first.start(1)
    first.await_listening(1)


def test_a_new_token_revokes_only_the_earlier_one_for_the_same_node(first, redeem):
    start(first)
    superseded, other, current = (token_for(first, node) for node in (2, 3, 2))
    assert REFUSAL in redeem(superseded, 2).stderr
    for token, node in ((current, 2), (other, 3)):
        redeemed = redeem(token, node)
        assert redeemed.returncode == 0, redeemed.stderr


def test_the_join_of_a_node_revokes_its_unused_token(first, redeem):
    unused = token_for(first, 1)
    parcels = first.data_directory(1) / "parcels"
    stored = len(list(parcels.iterdir()))
    start(first)
    until("the token is deleted", lambda: len(list(parcels.iterdir())) < stored)
    assert REFUSAL in redeem(unused, 1).stderr
