"""Success means durable, and a failed tell cannot pass for a success."""

import subprocess
import sys

import pytest

import ringhold

ACCOUNTS = 20_000
# No checkpoint is made unless something waits for it.
LAZY = {"interval": "10m", "committed_interval": "10m"}


def program(cluster, ending):
    return f"""
import multiprocessing, os, signal, ringhold
def pay():
    job = ringhold.connect({cluster.address!r}, data_dir={str(cluster.data_dir)!r}, timeout=60)
    job.actors("account").tell_many(range({ACCOUNTS}), "Deposit", cents=1)
    return job
{ending}
"""


@pytest.mark.parametrize(
    ("fast", "endings"),
    [
        ([], ["job = pay(); job.flush(); os._exit(0)", "job = pay(); job.settle(60); os._exit(0)", "job = pay()"]),
        (["account"], ["with pay(): pass\nos._exit(0)", "job = pay()", "pay()"]),
    ],
    ids=["committed", "fast"],
)
def test_a_crash_after_a_successful_job_loses_nothing(fast, endings):
    with ringhold.start(config={"actors": {"fast": fast}, "checkpoints": LAZY}, timeout=60) as cluster:
        for payments, ending in enumerate(endings, 1):
            subprocess.run([sys.executable, "-c", program(cluster, ending)], check=True)
            cluster.nodes[0].kill()
            cluster.nodes[0].start()
            cluster.settle(60)
            with cluster.snapshot() as now:
                assert now.table("account", where=f"balance = {payments}").count() == ACCOUNTS, ending


def test_a_worker_whose_tells_may_be_lost_exits_with_an_error():
    with ringhold.start(timeout=60) as cluster:
        ending = f"""
def work():
    global job
    job = ringhold.connect({cluster.address!r}, data_dir={str(cluster.data_dir)!r}, timeout=60, stuck_after=0.1)
    account = job.actors("account")[1]
    os.kill({cluster.nodes[0].pid}, signal.SIGKILL)
    account.tell("Deposit", cents=1)
worker = multiprocessing.get_context("fork").Process(target=work)
worker.start()
worker.join()
print(worker.exitcode)
"""
        ended = subprocess.run([sys.executable, "-c", program(cluster, ending)], capture_output=True, text=True)
    assert ended.stdout == "120\n" and "may be lost" in ended.stderr


def test_a_warning_does_not_hide_a_failure_from_a_check_nor_do_the_failures_of_others():
    config = {"actors": {"fast": ["rod"]}, "dead_letters": {"kept": 10}}
    with (
        ringhold.start(config=config, timeout=60) as cluster,
        ringhold.connect(cluster.address, data_dir=cluster.data_dir, timeout=60) as job,
    ):
        job.actors("rod")[7].tell("Warm", cell=5000, millidegrees=1)
        job.settle(60)
        cluster.actors("rod").tell_many(range(1_100), "Warm", cell=5000, millidegrees=1)
        with pytest.raises(ringhold.Fault, match="1100 of this connection's tells failed"):
            cluster.settle(60, check=True)
        with pytest.raises(ringhold.Fault, match="1 of this connection's tells failed, most recently to `rod` 7"):
            job.settle(60, check=True)
        job.settle(60, check=True)
