"""Calls an actor of Ray, one call at a time. For each number of seconds on stdin, prints the calls and their time.

usage: ray_peer.py DIR

Ray may ask a cloud's metadata service without being told to. So `bench.py` starts this program in a network namespace
of its own, and it refuses to import Ray where there is any interface but loopback.
"""

import os
import socket
import sys

from turns import repeat


class Account:
    balance = 0

    def deposit(self, cents):
        self.balance += cents
        return self.balance


def main(folder):
    others = [name for _, name in socket.if_nameindex() if name != "lo"]
    if others:
        sys.exit(f"Ray is not started where there is a network ({', '.join(others)}): run bench.py --ray-python PYTHON")
    # Ray writes into the home folder too.
    os.environ.update(RAY_USAGE_STATS_ENABLED="0", HOME=folder)
    # Whatever Ray prints goes to stderr.
    results = os.fdopen(os.dup(1), "w", buffering=1)
    os.dup2(2, 1)

    import ray

    ray.init(address="local", include_dashboard=False, log_to_driver=False, logging_level="error", _temp_dir=folder)
    account = ray.remote(Account).remote()
    deposited = ray.get(account.deposit.remote(0))
    print(ray.__version__, file=results)
    for line in sys.stdin:
        calls, seconds = repeat(lambda: ray.get(account.deposit.remote(1)), float(line))
        deposited += calls
        balance = ray.get(account.deposit.remote(0))
        if balance != deposited:
            sys.exit(f"Ray's actor has a balance of {balance} after {deposited} deposits")
        print(calls, seconds, file=results)


if __name__ == "__main__":
    main(sys.argv[1])
