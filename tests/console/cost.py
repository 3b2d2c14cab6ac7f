"""Measures the processor time that each page of the console costs three nodes: `python cost.py BINARY`.

It needs the Python package, NumPy, Playwright and Chromium. A node's time includes that of its device's process.
"""

import json
import shutil
import statistics
import subprocess
import sys
import time

import numpy as np
from conftest import QUIET
from playwright.sync_api import sync_playwright

import ringhold

ACCOUNTS = 100_000
PAGES = ["", "actors", "actors/account", "actors/account/7", "operate", "messages"]
SECONDS = 20
ROUNDS = 3
# Until `ringhold http` has closed the console's connections, and the nodes trace no longer.
REST_SECONDS = 32


def processor_ns(pid):
    """Returns the time that a process and its children have run."""
    children = subprocess.run(["pgrep", "-P", str(pid)], stdout=subprocess.PIPE, check=False).stdout.split()
    # The id of a process's own clock, as `clock_getcpuclockid` makes it on Linux.
    return sum(time.clock_gettime_ns(~int(each) << 3 | 2) for each in [pid, *children])


def percents_of_a_core(nodes):
    before, began = [processor_ns(node.pid) for node in nodes], time.monotonic_ns()
    time.sleep(SECONDS)
    took = time.monotonic_ns() - began
    return np.array([100 * (processor_ns(node.pid) - had) / took for node, had in zip(nodes, before, strict=True)])


def measure(nodes, browser, url):
    """Returns what the nodes use without a page, and what each page adds to that."""
    alone, added = percents_of_a_core(nodes), {}
    page = browser.new_page()
    for address in PAGES:
        page.goto(f"{url}/#/{address}")
        time.sleep(1)
        added[address] = percents_of_a_core(nodes) - alone
    page.close()
    time.sleep(REST_SECONDS)
    return alone, added


def main(binary):
    with ringhold.start(nodes=3, binary=binary) as cluster, sync_playwright() as playwright:
        cluster.actors("account").tell_many(np.arange(ACCOUNTS), "Deposit", cents=1)
        cluster.settle()
        where = ["--address", cluster.address, "--data-dir", cluster.data_dir, "--listen", "127.0.0.1:0"]
        with subprocess.Popen([binary, "http", "--json", *where], stdout=subprocess.PIPE) as http:
            try:
                url = json.loads(http.stdout.readline())["url"]
                browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=QUIET)
                time.sleep(5)
                rounds = [measure(cluster.nodes, browser, url) for _ in range(ROUNDS)]
            finally:
                http.terminate()
    print(f"Percent of a core, for the node that uses the most; median and range of {ROUNDS} rounds of {SECONDS} s")
    rows = {"no page": [alone for alone, _ in rounds]}
    rows |= {f"#/{address} adds": [added[address] for _, added in rounds] for address in PAGES}
    for name, each in rows.items():
        most = [max(percents) for percents in each]
        print(f"{name:28} {statistics.median(most):5.2f} ({min(most):.2f} to {max(most):.2f})")


if __name__ == "__main__":
    main(sys.argv[1])
