"""`python -m ringhold sql`: runs a query of DuckDB on the tables of one snapshot."""

import argparse
import sys
from collections.abc import Sequence

from ._cluster import connect
from ._connect import ADDRESS
from .errors import Error

ROWS_SHOWN_MAX = 1000


def main(argv: Sequence[str]) -> int:
    """Runs the command with the arguments after `sql`, and returns its exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m ringhold sql",
        description="Runs a query of DuckDB. Each actor type is a table, and all show the same moment.",
        epilog=f"Up to {ROWS_SHOWN_MAX} rows are shown. For all, write a file: COPY (SELECT ...) TO 'accounts.csv'",
    )
    parser.add_argument("query", help='such as "SELECT count(*) FROM account WHERE balance < 0"')
    parser.add_argument("--address", default=ADDRESS, help="a node of the cluster (default: %(default)s)")
    certificates = parser.add_mutually_exclusive_group()
    certificates.add_argument("--data-dir", metavar="DIR", help="the data directory of a node on this machine")
    certificates.add_argument("--tls", metavar="DIR", help="a directory with a client's certificate")
    arguments = parser.parse_args(argv)
    try:
        import duckdb
    except ImportError as error:
        print(f"error: `sql` needs DuckDB ({error}): pip install 'ringhold[sql]'", file=sys.stderr)
        return 1
    try:
        with (
            connect(arguments.address, data_dir=arguments.data_dir, tls=arguments.tls) as cluster,
            cluster.snapshot() as snapshot,
            # Otherwise a variable of this function could pass for a table.
            duckdb.connect(config={"python_enable_replacements": False}) as database,
        ):
            # A table that the query does not name is never read.
            for name in cluster.types:
                database.register(name, snapshot.table(name))
            result = database.sql(arguments.query)
            if result is not None:
                result.show(max_rows=ROWS_SHOWN_MAX)
    except (Error, duckdb.Error) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0
