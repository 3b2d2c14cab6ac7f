"""Clusters that all tests share. Each test uses keys of its own."""

import importlib.util
import itertools
import sys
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
    """One node with the actor types of `actors.rs`."""
    with ringhold.start(actors=Path(__file__).with_name("actors.rs"), timeout=60) as started:
        yield started


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Imports source text as a module. Its first line is the file's second, after some imports."""
    numbers = itertools.count()

    def module_of(text):
        file = tmp_path / f"actors_{next(numbers)}.py"
        imports = "from collections import deque; from datetime import *; from typing import *"
        modules = "copy, dataclasses, decimal, enum, functools, math, random, re, uuid, ringhold"
        file.write_text(f"import {modules}; {imports}\n{text}")
        spec = importlib.util.spec_from_file_location(file.stem, file)
        module = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, file.stem, module)
        spec.loader.exec_module(module)
        return module

    return module_of
