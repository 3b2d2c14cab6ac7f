"""`cluster.admin`. These tests change their cluster, so they do not use the shared one."""

import asyncio
import inspect
import json
import subprocess
from pathlib import Path

import pytest
from waiting import until

import ringhold


@pytest.fixture
def own():
    """One node with two devices, whose shards move only on request."""
    device = {"kind": "cpu", "workers": 1}
    with ringhold.start(config={"devices": [device, device]}, timeout=60) as started:
        started.admin.set_settings(rebalance="manual")
        yield started


def test_status_and_nodes_have_their_annotated_fields(cluster):
    status, nodes = cluster.admin.status(), cluster.admin.nodes()
    assert status.keys() == ringhold.admin.Status.__annotations__.keys()
    assert nodes[0].keys() == ringhold.admin.Member.__annotations__.keys()
    assert {node["name"] for node in nodes} == {node.name for node in cluster.nodes}
    assert sum(node["shards"] for node in nodes) == status["shards"]


def test_a_node_is_drained_by_name():
    with ringhold.start(nodes=2, timeout=120) as cluster:
        drained = cluster.admin.drain("node-2")
        assert (drained["node"], drained["draining"], drained["left"]["copies"]) == (2, True, 1)
        assert cluster.admin.nodes()[1]["draining"]
        cluster.admin.drain(2, undo=True)
        assert not cluster.admin.nodes()[1]["draining"]


def test_the_last_node_is_neither_drained_nor_removed(own):
    with pytest.raises(ringhold.Error, match="no other node could take its shards"):
        own.admin.drain("node-1")
    with pytest.raises(ringhold.Error, match="no node `node-9`"):
        own.admin.drain("node-9")
    with pytest.raises(ringhold.Error) as refused:
        own.admin.remove_node("node-1")
    assert refused.value.code == "conflict"


def test_an_invalid_setting_changes_none_and_a_rebalance_follows_the_weights(own):
    before = own.admin.settings()
    with pytest.raises(ValueError, match="1, 3, 5 or 7"):
        own.admin.set_settings(load_rest_s=7, voters_max=2)
    assert own.admin.settings() == before

    own.admin.set_settings(weights="0=3")
    assert own.admin.settings()["weights"] == "0=3"
    assert own.admin.plan()[0]["plan"]["Ok"]["moves"]
    done = own.admin.rebalance()
    assert sum(move["shards"] for move in done["migrated"]) == 1024
    assert (done["obstacles"], done["plans"]) == ([], [])
    assert [device["shards"] for device in own.admin.status()["devices"]] == [3072, 1024]


def test_a_backup_is_restored_by_the_command_line(tmp_path):
    with ringhold.start(timeout=60) as cluster:
        alice = cluster.actors("account")["alice"]
        alice.ask("Deposit", cents=5)
        manifest = cluster.admin.backup(tmp_path / "backup")
        assert manifest.items() <= json.loads((tmp_path / "backup/backup.json").read_text()).items()
        with pytest.raises(ringhold.Error, match="not empty"):
            cluster.admin.backup(tmp_path / "backup")

        alice.ask("Deposit", cents=1)
        where = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "60s"]
        restore = [cluster.binary, "cluster", "restore", tmp_path / "backup", "--type", "account", "--yes"]
        subprocess.run(restore + where, check=True, capture_output=True)
        assert alice.ask("Read").cents == 5


def test_tenants_are_added_changed_and_removed(own):
    own.admin.set_tenant("shop", actors=5, messages_per_s=100)
    own.admin.set_tenant("shop", actors=7)
    [tenant] = own.admin.tenants()["tenants"]
    assert (tenant["name"], tenant["quota"]) == ("shop", {"actors": 7, "memory_bytes": None, "messages_per_s": None})
    with pytest.raises(ValueError, match="cannot be removed"):
        own.admin.remove_tenant("default")
    own.admin.remove_tenant("shop")
    assert own.admin.tenants()["tenants"] == []


def test_an_issued_certificate_grants_its_role_until_it_is_revoked(own, tmp_path):
    with pytest.raises(ValueError, match="invalid role"):
        own.admin.issue_certificate(tmp_path / "tls", "node")
    issued = own.admin.issue_certificate(tmp_path / "tls", "observe", name="wall", valid=3600)
    assert Path(issued["certificate"]) == tmp_path / "tls/client.pem"
    with ringhold.connect(own.address, tls=issued["folder"], timeout=60) as observer:
        assert observer.admin.nodes()[0]["name"] == "node-1"
        with pytest.raises(ringhold.Denied, match="`operate`"):
            observer.admin.drain(1, undo=True)

    with pytest.raises(ValueError, match="hexadecimal"):
        own.admin.revoke("client.pem")
    own.admin.revoke(issued["serial"])
    assert [each["serial"] for each in own.admin.revoked()] == [issued["serial"]]

    def is_refused():
        try:
            ringhold.connect(own.address, tls=issued["folder"], timeout=60).close()
        except (ringhold.Denied, ringhold.Unreachable) as error:
            return isinstance(error, ringhold.Denied)
        return False

    until(is_refused)


def test_dead_letters_are_listed_retried_and_dropped(own):
    own.actors("rod")[7].tell("Warm", cell=5000, millidegrees=1)
    [first] = until(lambda: own.admin.dead_letters(type="rod")["letters"])
    assert (first["to"]["type"], first["reason"]) == ("rod", "fault_index_out_of_bounds")
    assert first["message"] == {"Warm": {"cell": 5000, "millidegrees": 1}}
    assert own.admin.dead_letters(reason="poison")["matching"] == 0
    with pytest.raises(ValueError, match="all=True"):
        own.admin.drop_dead_letters()
    assert own.admin.drop_dead_letters([])["dropped"] == 0

    assert own.admin.retry_dead_letters([first["number"]])["retried"] == 1
    until(lambda: [each for each in own.admin.dead_letters()["letters"] if each["number"] != first["number"]])
    assert own.admin.retry_dead_letters([first["number"]])["not_kept"] == 1
    assert own.admin.drop_dead_letters(all=True)["dropped"] == 1
    assert own.admin.dead_letters()["matching"] == 0


def test_settle_reports_each_failed_tell_of_its_connection_once(own, caplog, monkeypatch):
    monkeypatch.setattr(ringhold._tells, "_UNCHECKED_TIMEOUT", 60)
    rod = own.actors("rod")[7]
    with ringhold.connect(own.address, data_dir=own.data_dir, timeout=60) as other:
        rod.tell("Warm", cell=5000, millidegrees=1)
        with pytest.raises(ringhold.Fault, match=r"1 of this connection's tells .* `rod` 7 \(fault_index_out"):
            own.settle(check=True)
        own.settle(check=True)
        other.settle(check=True)
    assert not caplog.records

    for _ in range(2):
        rod.tell("Warm", cell=5000, millidegrees=1)
    own.settle()
    [warning] = caplog.records
    assert "2 of this connection's tells failed" in warning.getMessage()

    async def main():
        async with await ringhold.aio.connect(own.address, data_dir=own.data_dir, timeout=60) as connected:
            await (await connected.actors("rod"))[7].tell("Warm", cell=5000, millidegrees=1)
            await connected.settle(check=True)

    with pytest.raises(ringhold.Fault, match="1 of this connection's"):
        asyncio.run(main())


def test_asyncio_has_the_same_methods(own):
    def methods(of):
        return {name: inspect.signature(method).parameters for name, method in vars(of).items() if name[0] != "_"}

    assert methods(ringhold.aio.Admin) == methods(ringhold.Admin)

    async def main():
        async with await ringhold.aio.connect(own.address, data_dir=own.data_dir, timeout=60) as connected:
            await connected.admin.set_settings(load_rest_s=7)
            return await connected.admin.within(90).settings()

    assert asyncio.run(main())["load_rest_s"] == "7"


def test_a_closed_cluster_cannot_be_managed(cluster):
    with ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as connected:
        admin = connected.admin
    with pytest.raises(ringhold.Error, match="closed"):
        admin.status()
