"""`ringhold sql`: runs a query of DuckDB on the tables of one snapshot."""

import argparse
import json
import re
import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

from ._cluster import connect
from ._connect import ADDRESS, TIMEOUT
from ._tables import Snapshot, Table
from .errors import Error

ROWS_SHOWN_MAX = 1000

# Without a terminal, DuckDB assumes a narrow one and leaves out columns.
_PIPE_WIDTH = 1_000_000
# DuckDB before 1.5 opens a registered table only once, and has no error code for a second attempt.
_READ_TWICE = "ArrowArrayStream was already released"
_TOKEN = re.compile(r'("(?:[^"\\]|\\.)*")|NaN|-?Infinity')
_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}


class _Readable(NamedTuple):
    """The columns of a table that Arrow can hold, and the error of each other column."""

    table: Table
    errors: dict[str, str]


def main(argv: Sequence[str]) -> int:
    """Runs the command with all arguments but `sql`, and returns its exit code."""
    arguments = _parser().parse_args(argv)
    try:
        import duckdb
    except ImportError as error:
        return _fail(f"`sql` needs DuckDB ({error}): pip install 'ringhold[sql]'", arguments.json)
    try:
        with (
            connect(
                arguments.address or ADDRESS, data_dir=arguments.data_dir, tls=arguments.tls, timeout=arguments.deadline
            ) as cluster,
            cluster.snapshot() as snapshot,
        ):
            tables = {name: _readable(snapshot, name) for name in cluster.types}
            try:
                _run(tables, arguments, copies=False)
            except duckdb.Error as error:
                if _READ_TWICE not in str(error):
                    raise
                # Repeating several statements could repeat the changes that they make to an attached database.
                if len(duckdb.extract_statements(arguments.query)) > 1:
                    raise Error("these statements read a table twice, which needs DuckDB 1.5: upgrade it") from None
                _run(tables, arguments, copies=True)
    except (Error, duckdb.Error) as error:
        return _fail(str(error), arguments.json)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="ringhold sql",
        description="Runs a query of DuckDB. Each actor type is a table, and all show the same moment.",
        epilog=f"Up to {ROWS_SHOWN_MAX} rows are shown. For all, write a file: COPY (SELECT ...) TO 'accounts.csv'",
    )
    parser.add_argument("query", help='such as "SELECT count(*) FROM account WHERE balance < 0"')
    parser.add_argument("--address", action="append", help=f"a node of the cluster (default: {ADDRESS})")
    certificates = parser.add_mutually_exclusive_group()
    certificates.add_argument("--data-dir", metavar="DIR", help="the data directory of a node on this machine")
    certificates.add_argument("--tls", metavar="DIR", help="a directory with a client's certificate")
    parser.add_argument(
        "--deadline", metavar="TIME", type=_seconds, default=TIMEOUT, help="how long to wait for a node"
    )
    parser.add_argument("--json", action="store_true", help="print all rows as a JSON array of objects")
    # Every command of the binary accepts it.
    parser.add_argument("-v", "--verbose", action="count", help=argparse.SUPPRESS)
    return parser


def _seconds(text: str) -> float:
    number = text.rstrip("msh")
    if not (number.isdecimal() and int(number) > 0 and text[len(number) :] in _UNIT_SECONDS):
        raise argparse.ArgumentTypeError("write a time such as 500ms, 5s or 1m")
    return int(number) * _UNIT_SECONDS[text[len(number) :]]


def _readable(snapshot: Snapshot, name: str) -> _Readable:
    if _arrow_error(table := snapshot.table(name)) is None:
        return _Readable(table, {})
    errors = {
        column: error for column in table.columns if (error := _arrow_error(snapshot.table(name, columns=column)))
    }
    return _Readable(snapshot.table(name, columns=[each for each in table.columns if each not in errors]), errors)


def _arrow_error(table: Table) -> str | None:
    try:
        table.__arrow_c_schema__()
    except Error as error:
        if error.code != "invalid_argument":
            raise
        return str(error)
    return None


def _run(tables: dict[str, _Readable], arguments: argparse.Namespace, copies: bool) -> None:
    """Runs the query and prints its result. With `copies`, DuckDB first loads the tables that the query names."""
    import duckdb

    # Otherwise a variable of this function could pass for a table.
    with duckdb.connect(config={"python_enable_replacements": False}) as database:
        for name, (table, errors) in tables.items():
            is_named = name.casefold() in arguments.query.casefold()
            try:
                _register(database, f"_{name}" if errors else name, table, copies and is_named)
                if errors:
                    # A column with an error fails only the queries that read it.
                    failing = (f"error('{text}')::DOUBLE AS \"{column}\"" for column, text in errors.items())
                    database.execute(f'CREATE TEMP VIEW "{name}" AS SELECT *, {", ".join(failing)} FROM "_{name}"')
            except duckdb.Error as error:
                # A type that DuckDB refuses fails only the queries that name it.
                if is_named:
                    raise Error(f"DuckDB cannot read the table `{name}`: {error}") from None
        result = database.sql(arguments.query)
        if arguments.json:
            _print_json(result)
        elif result is not None:
            width = None if sys.stdout.isatty() else _PIPE_WIDTH
            result.show(max_rows=ROWS_SHOWN_MAX, max_width=width, max_col_width=width)


def _register(database: Any, name: str, table: Table, copies: bool) -> None:
    """Makes a table known to DuckDB. Unless it is copied, it is read only if the query needs it."""
    if copies:
        database.register("_source", table)
        database.execute(f'CREATE TEMP TABLE "{name}" AS FROM _source')
        database.unregister("_source")
    else:
        database.register(name, table)


def _print_json(result: Any) -> None:
    """DuckDB does the conversion, because it knows all of its types."""
    rows = [] if result is None else result.query("_result", "SELECT to_json(_result) FROM _result").fetchall()
    # JSON has no literals for NaN and the infinities. The rows are not parsed, because that would round their decimals.
    print(_TOKEN.sub(lambda token: token[1] or f'"{token[0]}"', f"[{', '.join(row for (row,) in rows)}]"))


def _fail(message: str, as_json: bool) -> int:
    print(f"error: {message}", file=sys.stderr)
    if as_json:
        print(json.dumps({"error": {"kind": "failed", "exit_code": 1, "message": message}}))
    return 1
