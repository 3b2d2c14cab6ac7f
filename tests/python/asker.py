"""A client beside a benchmark. For each line of input, it asks for that many seconds, and prints the asks' times."""

import sys
import time

import ringhold

with ringhold.connect(sys.argv[1], data_dir=sys.argv[2]) as cluster:
    counter = cluster.actors("counter")[1]
    print("ready", flush=True)
    for line in sys.stdin:
        end, times_ms = time.perf_counter() + float(line), []
        while (began := time.perf_counter()) < end:
            counter.ask("Read")
            times_ms.append(1_000 * (time.perf_counter() - began))
            time.sleep(0.01)
        print(*times_ms, flush=True)
