"""`start` on machines with a fake GPU, from `kernels/tests/fake`."""

import asyncio
import subprocess
from pathlib import Path

import pytest
from test_pages import cells_of, lines, run_cell

import ringhold

FAKES = Path(__file__).resolve().parents[3] / "kernels/tests/fake"


class Meter(ringhold.Actor):
    total: int

    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Installs a driver, and returns a function that installs a compiler."""

    def library(name, source, *defines):
        options = [f"-D{define}" for define in defines]
        subprocess.run(["cc", "-shared", "-fPIC", "-pthread", "-o", name, *options, FAKES / source], check=True)

    monkeypatch.chdir(tmp_path)
    for variable in ("LD_LIBRARY_PATH", "RINGHOLD_NVRTC", "XDG_CACHE_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    library("libcuda.so.1", "run.c", "GIB=1", "COUNT=1", "MULTIPROCESSORS=5")
    return lambda *arguments: library("libnvrtc.so.12", *arguments)


def test_actors_move_to_a_shared_gpu_whose_kernel_is_compiled_once(machine, tmp_path):
    machine("nvrtc_run.c")
    (tmp_path / "slow-compiler").touch()
    with ringhold.start(actors=[Meter], timeout=120) as cluster:
        assert cluster.actors(Meter)[1].add(2) == 2
        [before] = cluster.backends()
        assert (before["device"], before["backend"]) == ("cuda0", "cpu")
        assert "its ring kernel is being" in before["reason"]
        with pytest.raises(ringhold.Deadline, match="its ring kernel is being"):
            cluster.wait_for_gpu(0.5)
        (tmp_path / "slow-compiler").unlink()
        cluster.wait_for_gpu()
        [after] = cluster.backends()
        assert (after["backend"], after["shares_gpu"], after["reason"]) == ("cuda:0", True, None)
        assert cluster.actors(Meter)[1].add(3) == 5

    async def again():
        async with await ringhold.aio.start(actors=[Meter]) as cluster:
            await cluster.wait_for_gpu()
            assert (await cluster.backends())[0]["backend"] == "cuda:0"
            return cluster.nodes[0].log.read_text()

    assert "compiling the ring kernel" not in asyncio.run(again())
    assert len(list(tmp_path.glob("ringhold/kernels/*.cubin"))) == 1


def test_a_repaired_gpu_has_its_actors_after_the_wait(machine, tmp_path):
    machine("nvrtc.c", "CODE=7")
    with ringhold.start(actors=[Meter], data_dir=tmp_path / "data", timeout=120) as cluster:
        for key in range(50):
            cluster.actors(Meter)[key].add(1)
    machine("nvrtc_run.c")
    with ringhold.start(actors=[Meter], data_dir=tmp_path / "data", timeout=120) as cluster:
        cluster.wait_for_gpu()
        assert all(device["shards"] > 0 for device in cluster.admin.status()["devices"])
        assert [backend["backend"] for backend in cluster.backends()] == ["cpu", "cuda:0"]
        assert {cluster.actors(Meter)[key].add(1) for key in range(50)} == {2}
    with pytest.raises(ringhold.Error, match="no node is running"):
        cluster.wait_for_gpu()


@pytest.mark.parametrize(
    ("compiler", "cause"), [(("nvrtc.c", "CODE=7"), "libnvrtc-builtins"), (("nvrtc_run.c", "REFUSES=1"), "not to be")]
)
def test_the_readme_runs_beside_a_gpu_whose_compiler_fails(machine, compiler, cause, monkeypatch, caplog):
    machine(*compiler)
    # A busy machine needs longer than the default.
    monkeypatch.setitem(ringhold.start.__kwdefaults__, "timeout", 120)
    namespace = {}
    source, shown = next(cells_of("README.md"))
    printed = run_cell(source, "README.md", namespace)
    with namespace["cluster"] as cluster:
        assert lines(printed) == lines(shown)
        assert [backend["backend"] for backend in cluster.backends()] == ["cpu"]
        with pytest.raises(ringhold.Error, match=cause) as raised:
            cluster.wait_for_gpu()
        assert raised.value.code == "unavailable"
    if compiler[0] == "nvrtc.c":
        assert [cause in record.getMessage() for record in caplog.records] == [True]


def test_a_cluster_without_gpus_says_so(cluster, monkeypatch):
    assert {(backend["backend"], backend["reason"]) for backend in cluster.backends()} == {("cpu", None)}
    with pytest.raises(ringhold.Error, match="no running node has a GPU"):
        cluster.wait_for_gpu()
    ask = cluster._processes.ask
    # A busy machine needs longer than `repr` waits.
    monkeypatch.setattr(cluster._processes, "ask", lambda node, *arguments: ask(node, arguments[-1]))
    assert repr(cluster).endswith("3 of 3 nodes running on cpu>")
