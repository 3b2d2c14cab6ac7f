"""This release opens the data of Python actors that b5156826 stored: see node/tests/released."""

import subprocess
from pathlib import Path

import pytest

import ringhold

ARCHIVE = Path(__file__).parents[2] / "tests/released/b5156826/python.tar.gz"

# The data was written with these two versions. Do not change them.
FIRST = """
@ringhold.record
class Entry:
    cents: ringhold.i32
class Account(ringhold.Actor):
    key: Annotated[str, 8]
    balance: int
    recent: Annotated[deque[Entry], 2]
    closing: ringhold.Timer
    def deposit(self, cents: ringhold.i32) -> int:
        self.balance += cents
        self.recent.append(Entry(cents))
        return self.balance
    def promise(self, delay: timedelta) -> None:
        self.after(delay, self.closing).deposit(100)
"""
SECOND = FIRST.replace("    balance: int\n", "    balance: int\n    note: Annotated[str, 12]\n")


@pytest.fixture
def data(tmp_path):
    subprocess.run(["tar", "-xzf", ARCHIVE, "-C", tmp_path], check=True)
    return tmp_path / "data"


def check_accounts(cluster, module):
    accounts = cluster.actors(module.Account)
    ada = accounts["ada"].state()
    assert (ada.balance, list(ada.recent), ada.closing.is_set()) == (12, [module.Entry(5), module.Entry(7)], True)
    assert accounts["bob"].deposit(1) == 4


def test_the_stored_layouts_are_imported_once(load, data):
    text = (file := data / "python-layouts.json").read_text()
    same = load(SECOND)
    for damaged in ("", "[]", text[:-1], text.replace("pub note:", "pub mote:")):
        file.write_text(damaged)
        with pytest.raises(ringhold.Error, match="is damaged"):
            ringhold.start(actors=same.Account, data_dir=data)
    file.write_text(text)
    with ringhold.start(actors=same.Account, data_dir=data, timeout=120) as cluster:
        check_accounts(cluster, same)
    assert not file.exists()
    later = load(SECOND + "    visits: int\n")
    with ringhold.start(actors=later.Account, data_dir=data, timeout=120) as cluster:
        assert cluster.actors(later.Account)["bob"].deposit(1) == 5


def test_a_changed_class_is_compared_with_the_stored_layouts(load, data):
    with pytest.raises(ringhold.SourceError, match=r"\.note` is gone"):
        ringhold.start(actors=load(FIRST).Account, data_dir=data)
    with pytest.raises(ringhold.SourceError, match="`key` was"):
        ringhold.start(actors=load(SECOND.replace("Annotated[str, 8]", "uuid.UUID")).Account, data_dir=data)
    wider = load(SECOND.replace("    balance: int\n", "    visits: int\n    balance: int\n"))
    with ringhold.start(actors=wider.Account, data_dir=data, timeout=120) as cluster:
        check_accounts(cluster, wider)


def test_a_class_whose_method_has_gained_a_default_serves_clients_of_the_stored_one(load, data):
    later = load(SECOND.replace("self, cents: ringhold.i32", "self, cents: ringhold.i32, times: int = 1"))
    with ringhold.start(actors=later.Account, data_dir=data, timeout=120) as cluster:
        check_accounts(cluster, later)
        assert cluster.actors(load(SECOND).Account)["bob"].deposit(1) == 5
