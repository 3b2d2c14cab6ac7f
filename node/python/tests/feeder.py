"""Loads pickled batches of flights through a producer. Each line of stdin names the row up to which it continues."""

import pickle
import sys
from pathlib import Path

import ringhold

addresses, data_dir, batches = sys.argv[1:]
with ringhold.connect(addresses, data_dir=data_dir, timeout=120) as cluster, cluster.producer("flights") as producer:
    batches = pickle.loads(Path(batches).read_bytes())
    for line in sys.stdin:
        for first, outcome, batch in batches:
            rows = batch[max(producer.next_offset - first, 0) : max(int(line) - first, 0)]
            if len(rows):
                producer.actors("aircraft").tell_many(rows["tail"], outcome, rows)
        print(producer.position, flush=True)
