"""Clusters that all tests share. Each test uses keys of its own."""

import os
from pathlib import Path

import pytest

import ringhold


@pytest.fixture(scope="session")
def cluster():
    """Three nodes of the shipped binary."""
    with ringhold.start(nodes=3, timeout=60) as started:
        yield started


@pytest.fixture(scope="session")
def custom():
    """One node with the actor types of `actors.rs`. RINGHOLD_TEST_ACTORS names a binary that has them already."""
    here = Path(__file__).parent
    binary = os.environ.get("RINGHOLD_TEST_ACTORS") or ringhold.build(
        here / "actors.rs", source=here.parents[2], release=False
    )
    with ringhold.start(binary=binary, timeout=60) as started:
        yield started
