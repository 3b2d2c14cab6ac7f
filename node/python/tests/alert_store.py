"""Stores each alert in SQLite exactly once. In the mode `hold`, it commits but never acknowledges."""

import sqlite3
import sys

import ringhold

addresses, data_dir, file, mode = sys.argv[1:]
database = sqlite3.connect(file, timeout=120)
received = set()
with ringhold.connect(addresses, data_dir=data_dir, timeout=120) as cluster:
    consumer = cluster.events("aircraft", consumer="store")
    print("opened", flush=True)
    for batch in consumer:
        assert batch.gap is None, batch.gap
        with database:
            for event in batch:
                assert event.id not in received, f"one instance received {event} twice"
                received.add(event.id)
                alert = event.value
                row = event.id, event.key, alert.sequence, alert.streak, alert.digest, getattr(alert, "number", 0)
                is_new = database.execute("INSERT OR IGNORE INTO ids VALUES (?)", [event.id]).rowcount
                database.execute(f"INSERT INTO {'alerts' if is_new else 'skipped'} VALUES (?, ?, ?, ?, ?, ?)", row)
        if mode != "hold":
            batch.ack()
