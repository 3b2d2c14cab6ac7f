"""Accounts keyed by e-mail address load from CSV, answer alike everywhere, and join back to their file.

RINGHOLD_TEST_ACCOUNTS sets their number, for example to 1000000.
"""

import csv
import json
import os
import subprocess
from pathlib import Path
from urllib.parse import quote

import duckdb
import numpy as np
from test_http import serving

import ringhold

ACCOUNTS = int(os.environ.get("RINGHOLD_TEST_ACCOUNTS", "3000"))
# Ids that look like numbers, formulas, prefixes of untyped keys, or parts of CSV and of URLs.
AWKWARD = [
    "10001",
    "007",
    "a@b.c",
    "A@b.c",
    "hash:a@b.c",
    "+49@example.com",
    "zoë/100%@example.com",
    'o\'neil,"x"@b.c',
]
# A request's body is limited to 8 MiB.
HTTP_BATCH = 5000
# The joined rows, and those of them that lack a partner or differ from it.
JOIN = """
    SELECT count(*), count(*) FILTER (WHERE listed._name IS NULL OR listed.balance IS DISTINCT FROM file.balance + 7)
    FROM read_csv($path, header = true, delim = ',', quote = '"', escape = '"',
                  columns = {'email': 'VARCHAR', 'balance': 'BIGINT'}) AS file
    FULL JOIN listed ON listed._name = file.email
"""


def write_csv(path, header, rows):
    with path.open("w", newline="", encoding="utf-8") as file:
        writer = csv.writer(file)
        writer.writerow(header)
        writer.writerows(rows)


def test_accounts_load_from_csv_answer_alike_and_join_back(tmp_path):
    emails = AWKWARD + [f"user.{number}@example.com" for number in range(ACCOUNTS - len(AWKWARD))]
    balances = [3 * number - 100 for number in range(len(emails))]
    expected = [balance + 7 for balance in balances]
    accounts, payments = tmp_path / "accounts.csv", tmp_path / "payments.csv"
    write_csv(accounts, ["email", "balance"], zip(emails, balances, strict=True))
    write_csv(payments, ["Email", "Cents"], ((email, 7) for email in emails))

    with ringhold.start(actors=Path(__file__).with_name("actors.rs"), timeout=120) as cluster:

        def run(*arguments):
            to = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--deadline", "120s", "--json"]
            command = [cluster.binary, "actor", *arguments, *to]
            return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

        assert run("import", accounts, "--type", "mail_account", "--key", "email", "--yes")["created"] == len(emails)
        assert run("tell", "mail_account", "Deposit", "--file", payments, "--key", "email")["sent"] == len(emails)

        # The node has admitted the deposits, so each actor handles its deposit before these asks.
        replies = cluster.actors("mail_account").ask_many(emails, "Read")
        np.testing.assert_array_equal(replies.array("Balance")["cents"], expected)

        with serving(cluster, cluster.binary) as (http, _):
            for first in range(0, len(emails), HTTP_BATCH):
                keys, cents = emails[first : first + HTTP_BATCH], expected[first : first + HTTP_BATCH]
                body = "\n".join(json.dumps({"key": key, "message": "Read"}) for key in keys)
                lines = http.post("/actors/mail_account/ask", content=body).raise_for_status().text.splitlines()
                answers = [(answer["key"], answer["reply"]["Balance"]["cents"]) for answer in map(json.loads, lines)]
                assert answers == list(zip(keys, cents, strict=True))
            for email, cents in zip(AWKWARD, expected, strict=False):
                state = http.get(f"/actors/mail_account/{quote(email, safe='')}").raise_for_status().json()
                assert (state["key"], state["state"]["balance"]) == (email, cents)
                assert run("ask", "mail_account", email, "Read") == {"Balance": {"cents": cents}}

        with cluster.snapshot() as snapshot, duckdb.connect() as database:
            database.register("listed", snapshot.table("mail_account", columns=["_name", "balance"]))
            assert database.execute(JOIN, {"path": str(accounts)}).fetchone() == (len(emails), 0)
