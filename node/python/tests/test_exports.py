"""The files that PostgreSQL, DuckDB and pandas write by default load with the values that they had there."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

import duckdb
import pandas as pd
import pytest

COLUMNS = ["id", "cents", "rate", "active", "note", "seen", "born", "idle"]
NOTE = '"a"\tb\\N,\nzoë '
# `born` is exported without a zone, as a time in Berlin.
EXPECTED = [
    [1, -1250, 1.234, True, NOTE, "2026-01-31T09:30:00.250000Z", "2026-01-31T08:30:00.000000Z", "93600s"],
    [65, None, None, None, None, None, None, None],
    [66, 0, 1e-07, False, "NA", "1890-01-01T00:00:00.000000Z", "2026-06-30T22:00:00.000000Z", "-1.5s"],
    [100000, 10**15, 2.125, True, "7", "2026-07-01T00:00:00.000000Z", "2026-07-01T10:00:00.000000Z", "-79200s"],
]
TABLE = """
    CREATE TABLE t (id bigint, cents bigint, rate float8, active boolean, note text, seen timestamptz, born timestamp,
                    idle interval);
    INSERT INTO t VALUES
        (1, -1250, 1.234, true, '"a"' || chr(9) || 'b\\N,' || chr(10) || 'zoë ', '2026-01-31 09:30:00.25+00',
         '2026-01-31 09:30:00', '1 day 2 hours'),
        (65, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
        (66, 0, 1e-7, false, 'NA', '1890-01-01 00:00:00+00', '2026-07-01 00:00:00', '-1.5 seconds'),
        (100000, 1000000000000000, 2.125, true, '7', '2026-07-01 00:00:00+00', '2026-07-01 12:00:00', '-1 day 2 hours');
"""
UNPRIVILEGED = 65534


@pytest.fixture
def load(custom):
    """Imports a file, and returns the rows that the cluster has then."""

    def run(*arguments):
        to = ["--address", custom.address, "--data-dir", custom.data_dir, "--deadline", "120s", "--json"]
        command = [custom.binary, "actor", *arguments, *to]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    def load(path, *options):
        run("delete", "db_row", "--all", "--yes")
        run("import", path, "--type", "db_row", "--key", "id", "--time-zone", "Europe/Berlin", "--yes", *options)
        actors = run("list", "db_row", "--sort", "_key")["actors"]
        return [[actor[name] for name in ["_key", *COLUMNS[1:]]] for actor in actors]

    return load


def test_exports_of_postgresql_load(load):
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        pytest.skip("PostgreSQL is not installed")
    names = ["--header", ",".join(COLUMNS)]
    exports = {"text": ("", names), "csv": ("CSV", names), "named.csv": ("CSV HEADER", []), "named": ("(HEADER)", [])}
    with tempfile.TemporaryDirectory() as directory:
        # PostgreSQL refuses to run as root.
        user = UNPRIVILEGED if os.geteuid() == 0 else None
        os.chown(directory, user or -1, -1)
        how = {"user": user, "cwd": directory, "check": True}
        subprocess.run([initdb, "-D", "data", "-E", "UTF8", "--no-sync", "--no-locale"], **how)
        copies = "".join(f"COPY t TO '{directory}/{name}' {options};\n" for name, (options, _) in exports.items())
        server = [initdb.with_name("postgres"), "--single", "-j", "-D", "data", "-c", "timezone=Europe/Berlin"]
        subprocess.run([*server, "postgres"], input=(TABLE + copies).encode(), **how)
        for name, (_, options) in exports.items():
            assert load(Path(directory, name), *options) == EXPECTED, name


@pytest.mark.parametrize("name", ["rows.csv", "rows.json"])
def test_exports_of_duckdb_load(load, tmp_path, name):
    with duckdb.connect() as database:
        database.execute("SET TimeZone = 'UTC';" + TABLE)
        database.execute(f"COPY t TO '{tmp_path / name}'")
    assert load(tmp_path / name) == EXPECTED


@pytest.mark.filterwarnings("ignore:.*epoch")
def test_exports_of_pandas_load(load, tmp_path):
    # Ids become floats after a merge, as integers with a missing value do.
    frame = pd.DataFrame(EXPECTED, columns=COLUMNS).astype({"id": float})
    frame = frame.assign(
        seen=pd.to_datetime(frame.seen), born=pd.to_datetime(frame.born), idle=pd.to_timedelta(frame.idle)
    )
    frame.to_json(tmp_path / "epoch.json", orient="records")
    assert load(tmp_path / "epoch.json", "--time-unit", "ms") == EXPECTED

    frame["born"] = frame.born.dt.tz_convert("Europe/Berlin").dt.tz_localize(None)
    frame.to_csv(tmp_path / "rows.csv")
    assert load(tmp_path / "rows.csv") == EXPECTED
    frame.to_json(tmp_path / "rows.jsonl", orient="records", lines=True, date_format="iso")
    assert load(tmp_path / "rows.jsonl") == EXPECTED
