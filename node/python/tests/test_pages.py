"""Runs the Python of the documents, the notebooks, and the example of the flights."""

import ast
import contextlib
import io
import re
import runpy
import sys
from pathlib import Path

import nbclient
import nbformat
import numpy as np
import pandas as pd
import pytest
from jupyter_client import AsyncKernelManager

import ringhold

ROOT = Path(__file__).resolve().parents[3]
EXAMPLES = ROOT / "node/python/examples"
# A block of Python, and what it prints if a block of text follows at once.
CELL = re.compile(r"^```python\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)


def run_cell(source, where, namespace):
    """Runs code as a notebook does, and returns what it prints, with the value of its last expression."""
    tree = ast.parse(source, where)
    last = [tree.body.pop()] if isinstance(tree.body[-1], ast.Expr) else []
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        exec(compile(tree, where, "exec"), namespace)
        for statement in last:
            if (value := eval(compile(ast.Expression(statement.value), where, "eval"), namespace)) is not None:
                print(repr(value))
    return printed.getvalue()


def lines(text):
    return [line.rstrip() for line in text.rstrip().splitlines()]


def cells_of(page):
    """Yields the source of each cell, and the output that is shown."""
    text = (ROOT / page).read_text()
    cells = list(CELL.finditer(text))
    assert cells
    for cell in cells:
        # Empty lines make a traceback show the page's line numbers.
        yield "\n" * text.count("\n", 0, cell.start(1)) + cell[1], cell[2] or ""


@pytest.mark.parametrize(
    "page",
    ["README.md", "node/python/README.md", "docs/python-five-minutes.md", "docs/python-actors.md", "docs/consumers.md"],
)
def test_a_page_prints_what_it_shows(page, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # A busy machine needs longer than the default.
    monkeypatch.setitem(ringhold.start.__kwdefaults__, "timeout", 120)
    namespace = {"__name__": "__main__"}
    try:
        for source, shown in cells_of(page):
            assert lines(run_cell(source, str(ROOT / page), namespace)) == lines(shown), source.strip()
    finally:
        if "cluster" in namespace:
            namespace["cluster"].close()


def test_the_examples_of_the_reference_run(monkeypatch):
    """Each may take a cluster and its accounts for granted. Blocks marked `py` need files of the reader's."""
    page, begin = "docs/python.md", ringhold._connect.begin
    with ringhold.start() as cluster:

        def begin_here(address, data_dir, tls, timeout, *more):
            if address == ringhold._connect.ADDRESS:
                address, data_dir = cluster.address, cluster.data_dir
            # A busy machine needs longer than the default.
            return begin(address, data_dir, tls, max(timeout, 120), *more)

        monkeypatch.setattr(ringhold._connect, "begin", begin_here)
        for source, _ in cells_of(page):
            namespace = {"ringhold": ringhold, "cluster": cluster, "account": cluster.actors("account")}
            run_cell(source, str(ROOT / page), namespace)


def test_the_flights_example_finds_what_pandas_finds(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES)
    monkeypatch.setenv("MPLBACKEND", "agg")
    monkeypatch.setattr(sys, "argv", ["flights.py", str(tmp_path / "flights.png")])
    example = runpy.run_path(str(EXAMPLES / "flights.py"))
    assert (tmp_path / "flights.png").read_bytes().startswith(b"\x89PNG")

    flights = example["read_flights"]()
    assert flights.outcome.value_counts().to_dict() == {"Flown": 327_346, "Cancelled": 8_255, "Diverted": 1_175}
    left = flights[flights.outcome != "Cancelled"]
    # The knock-on delay as the actor type `aircraft` defines it. It depends on the order of an aircraft's flights.
    before = left.groupby("tail")[["outcome", "scheduled", "block", "arrival_delay"]].shift()
    slack = (left.scheduled - before.scheduled - 2 * (before.block + 30)).clip(lower=0)
    knock_on = np.minimum(before.arrival_delay - slack, left.departure_delay).clip(lower=0)
    minutes = {
        "of any cause": left.departure_delay,
        "from a late aircraft": knock_on.where(before.outcome == "Flown", 0),
    }
    expected = pd.DataFrame(minutes).groupby(left.carrier).mean()
    pd.testing.assert_frame_equal(example["delay"].sort_index(), expected, rtol=1e-12)
    assert example["carriers"].flights.to_dict() == flights.carrier.value_counts().to_dict()


@pytest.mark.parametrize("name", ["rolling_delays", "epidemic"])
def test_a_notebook_passes_its_checks_and_plots(name, tmp_path, monkeypatch):
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path))
    notebook = nbformat.read(EXAMPLES / f"{name}.ipynb", as_version=4)
    kernel = AsyncKernelManager(transport="ipc", ip=str(tmp_path / "kernel"))
    client = nbclient.NotebookClient(notebook, km=kernel, timeout=None, startup_timeout=300)
    client.execute(cwd=str(EXAMPLES), cleanup_kc=True)
    assert any("image/png" in output.get("data", {}) for output in notebook.cells[-1].outputs)
