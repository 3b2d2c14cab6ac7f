"""The Kafka example, on librdkafka's mock broker."""

import contextlib
import ctypes
import importlib.metadata
import importlib.util
import itertools
import json
import subprocess
import sys
import time
from datetime import datetime
from pathlib import Path
from types import SimpleNamespace

import confluent_kafka
import pytest
from waiting import until

import ringhold

EXAMPLES = Path(__file__).parents[1] / "examples"
KEYS = itertools.count(69_500_000)
PAYMENT = json.dumps({"cents": 1})
PRODUCE_REQUEST = 0
PLANE = """
@ringhold.record
class Late:
    minutes: int
class Plane(ringhold.Actor):
    key: Annotated[str, 8]
    def departed(self, delay: int) -> None:
        self.emit(Late(delay))
"""

spec = importlib.util.spec_from_file_location("kafka_example", EXAMPLES / "kafka.py")
example = importlib.util.module_from_spec(spec)
spec.loader.exec_module(example)

# Python's API cannot expire records, elect a leader or delete a topic on the mock broker, but `rdkafka_mock.h` can.
[library] = [file for file in importlib.metadata.files("confluent-kafka") if file.match("librdkafka*.so*")]
rdkafka = ctypes.CDLL(str(library.locate()))
rdkafka.rd_kafka_new.restype = rdkafka.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
rdkafka.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p


class Broker:
    """A mock cluster with one broker, and a topic with one partition. All payments are one cent for `key`."""

    def __init__(self, topic, key):
        self.topic = topic
        self.key = key
        self.client = ctypes.c_void_p(rdkafka.rd_kafka_new(0, None, ctypes.create_string_buffer(512), 512))
        self.mock = ctypes.c_void_p(rdkafka.rd_kafka_mock_cluster_new(self.client, 1))
        self.servers = rdkafka.rd_kafka_mock_cluster_bootstraps(self.mock).decode()
        self.control("topic_create", 1, 1)

    def close(self):
        rdkafka.rd_kafka_mock_cluster_destroy(self.mock)
        rdkafka.rd_kafka_destroy(self.client)

    def control(self, function, *arguments):
        assert getattr(rdkafka, f"rd_kafka_mock_{function}")(self.mock, self.topic.encode(), *arguments) == 0

    def put(self, records, transaction=False):
        """Returns the Kafka producer, on which the caller commits the transaction."""
        settings = {"transactional.id": "test"} if transaction else {}
        producer = confluent_kafka.Producer({"bootstrap.servers": self.servers, **settings})
        if transaction:
            producer.init_transactions(60)
            producer.begin_transaction()
        # Without this, a producer can take a second to find the topic.
        producer.list_topics(self.topic, timeout=60)
        for key, value in records:
            producer.produce(self.topic, value, None if key is None else str(key), partition=0)
        assert producer.flush(60) == 0
        return producer

    def pay(self, count, transaction=False):
        return self.put([(self.key, PAYMENT)] * count, transaction)

    def elect(self):
        """Starts a new leader epoch."""
        self.control("partition_set_leader", 0, 1)

    def expire(self, before):
        self.control("partition_delete_records", 0, ctypes.c_int64(before))

    def recreate(self):
        self.control("topic_delete")
        self.control("topic_create", 1, 1)

    def fail_next_write(self, code):
        rdkafka.rd_kafka_mock_push_request_errors_array(
            self.mock, PRODUCE_REQUEST, ctypes.c_size_t(1), ctypes.byref(ctypes.c_int(code))
        )

    def read(self):
        """Returns the id, the key and the value of every record."""
        settings = {"bootstrap.servers": self.servers, "group.id": "test", "enable.auto.commit": False}
        with confluent_kafka.Consumer(settings) as consumer:
            partition = confluent_kafka.TopicPartition(self.topic, 0, 0)
            _, count = consumer.get_watermark_offsets(partition, timeout=60)
            consumer.assign([partition])
            records = consumer.consume(count, timeout=60) if count else []
        return [(int(dict(each.headers())["id"]), each.key().decode(), json.loads(each.value())) for each in records]


class Stopped(Exception):
    pass


@pytest.fixture
def new_broker():
    """Starts brokers that all have this test's topic and account."""
    key = next(KEYS)
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(contextlib.closing(Broker(f"payments-{key}", key)))


@pytest.fixture
def broker(new_broker):
    return new_broker()


@pytest.fixture
def same_topic(monkeypatch):
    """The mock broker cannot truncate a log, so a second broker plays the first one after a truncation."""
    monkeypatch.setattr(example, "identify", lambda *_: "the same topic")


def follow(cluster, broker, end, *, cluster_id=None, on_consume=None):
    """Runs the example until it has passed all offsets before `end`, and saves its position.

    `cluster_id` replaces the broker's. `on_consume` gets the producer before each poll, and may return the records.
    """
    producers = []
    deadline = time.monotonic() + 120

    def open_producer(name):
        producers.append(cluster.producer(name))
        return producers[0]

    class Consumer(confluent_kafka.Consumer):
        def list_topics(self, *arguments, **options):
            metadata = super().list_topics(*arguments, **options)
            metadata.cluster_id = cluster_id or metadata.cluster_id
            return metadata

        def consume(self, *arguments, **options):
            assert time.monotonic() < deadline
            if producers[0].next_offset >= end:
                producers[0].flush()
                raise Stopped
            return (on_consume and on_consume(producers[0])) or super().consume(*arguments, **options)

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Stopped):
        patch.setattr(example, "Consumer", Consumer)
        example.follow(SimpleNamespace(producer=open_producer), broker.servers, broker.topic, 0)


def balance(cluster, broker):
    return cluster.actors("account")[broker.key].ask("Read").cents


def position(cluster, broker):
    return {each["name"]: each["position"] for each in cluster.admin.producers()}.get(f"{broker.topic}/0")


def send_without_fingerprint(cluster, broker, offsets):
    with cluster.producer(f"{broker.topic}/0") as producer:
        producer.actors("account").at(list(offsets)).tell_many([broker.key] * len(offsets), "Deposit", cents=1)


def test_the_example_is_killed_and_started_again(cluster, broker):
    script = (
        "import sys, kafka, ringhold; "
        "kafka.follow(ringhold.connect(sys.argv[1], data_dir=sys.argv[2], timeout=60), sys.argv[3], sys.argv[4], 0)"
    )
    command = [sys.executable, "-c", script, cluster.address, cluster.data_dir, broker.servers, broker.topic]
    keys = list(itertools.islice(KEYS, 50))

    def balances():
        return cluster.actors("account").ask_many(keys, "Read").array("Balance")["cents"].tolist()

    for run in range(1, 5):
        broker.put([(key, PAYMENT) for key in keys * 10])
        with subprocess.Popen(command, cwd=EXAMPLES) as reader:
            try:
                until(lambda run=run: min(balances()) >= 10 * run or reader.poll() is not None)
                assert reader.poll() is None
                if run % 2 == 0:
                    until(lambda run=run: position(cluster, broker) == 500 * run)
            finally:
                reader.kill()
        assert balances() == [10 * run] * len(keys)


def test_tombstones_and_null_keys_are_logged_and_passed(cluster, broker, caplog):
    broker.put([(broker.key, PAYMENT), (None, PAYMENT), (broker.key, PAYMENT), (broker.key, None)])
    follow(cluster, broker, 4)
    assert (balance(cluster, broker), position(cluster, broker)) == (2, 4)
    assert [message.split(":")[0] for message in caplog.messages] == [
        f"skipping offset {offset} of {broker.topic}/0" for offset in (1, 3)
    ]


@pytest.mark.parametrize(
    ("key", "value"),
    [("seven", PAYMENT), (2**64, PAYMENT), (7, ""), (7, "[]"), (7, "{}"), (7, '{"cents": 0.5}')],
)
def test_an_unreadable_record_is_named_after_the_earlier_ones_are_deposited(cluster, broker, key, value):
    broker.put([(broker.key, PAYMENT), (broker.key, None), (key, value), (broker.key, PAYMENT)])
    with pytest.raises(ValueError, match=f"cannot read offset 2 of {broker.topic}/0"):
        follow(cluster, broker, 4)
    assert (balance(cluster, broker), position(cluster, broker)) == (1, 2)


def test_a_transaction_marker_may_expire(cluster, broker):
    broker.pay(2, transaction=True).commit_transaction(60)
    follow(cluster, broker, 3)
    assert position(cluster, broker) == 3
    broker.pay(1)
    broker.expire(3)
    follow(cluster, broker, 4)
    assert balance(cluster, broker) == 3


def test_records_may_expire_only_before_the_first_start(cluster, broker):
    for _ in range(2):
        broker.pay(2)
    broker.expire(2)
    follow(cluster, broker, 4)
    for _ in range(2):
        broker.pay(2)
    broker.expire(6)
    with pytest.raises(example.LogChanged, match="offsets 4 to 5 expired"):
        follow(cluster, broker, 8)
    assert (balance(cluster, broker), position(cluster, broker)) == (2, 4)


def test_another_cluster_is_refused(cluster, broker, new_broker):
    broker.pay(2)
    follow(cluster, broker, 2)
    other = new_broker()
    other.pay(5)
    with pytest.raises(example.LogChanged, match="was recreated.*already deposited"):
        follow(cluster, other, 5)
    broker.pay(1)
    follow(cluster, broker, 3)
    assert balance(cluster, broker) == 3


def test_a_recreated_topic_is_refused_while_running_and_after_a_restart(cluster, broker):
    # With a controller and another cluster id, the example asks the mock broker for topic ids.
    rdkafka.rd_kafka_mock_set_controller_id(broker.mock, 1)
    broker.pay(2)

    def recreate(producer):
        if producer.next_offset == 2:
            producer.flush()
            broker.recreate()
            broker.pay(5)
            # The consumer itself may fetch too early, and find the log too short.
            return [SimpleNamespace(error=lambda: None)]

    with pytest.raises(example.LogChanged, match="the topic was recreated"):
        follow(cluster, broker, 5, cluster_id="real", on_consume=recreate)
    with pytest.raises(example.LogChanged, match="the topic was recreated: it was"):
        follow(cluster, broker, 5, cluster_id="real")
    assert (balance(cluster, broker), position(cluster, broker)) == (2, 2)


def test_a_log_that_ends_before_the_sent_records_is_refused(cluster, broker, monkeypatch):
    broker.pay(3)
    send_without_fingerprint(cluster, broker, range(2))
    monkeypatch.setattr(ringhold.Producer, "reached", lambda _: 4)
    with pytest.raises(example.LogChanged, match="ends at offset 3, but was already read up to offset 4"):
        follow(cluster, broker, 3)


def test_new_leaders_are_not_a_truncation(cluster, broker):
    broker.pay(2)
    broker.elect()
    transaction = broker.pay(2, transaction=True)
    # The marker at offset 4 belongs to a later epoch than the last record.
    broker.elect()
    transaction.commit_transaction(60)
    follow(cluster, broker, 5)
    broker.elect()
    broker.pay(2)
    follow(cluster, broker, 7)
    assert balance(cluster, broker) == 6


def test_a_truncation_before_the_position_is_refused(cluster, broker, new_broker, same_topic):
    broker.pay(4)
    follow(cluster, broker, 4)
    truncated = new_broker()
    truncated.pay(3)
    truncated.elect()
    truncated.pay(3)
    with pytest.raises(example.LogChanged, match="truncation detected at offset 4"):
        follow(cluster, truncated, 6)
    assert (balance(cluster, broker), position(cluster, broker)) == (4, 4)


def test_a_truncation_of_records_sent_after_the_position_is_refused(cluster, broker, monkeypatch):
    broker.pay(2)
    follow(cluster, broker, 2)
    broker.elect()
    broker.pay(3)
    # The position advances automatically, so a test cannot keep it behind the sent records.
    monkeypatch.setattr(ringhold.Producer, "reached", lambda _: 3)
    with pytest.raises(example.LogChanged, match="offset 2 has leader epoch"):
        follow(cluster, broker, 5)
    assert (balance(cluster, broker), position(cluster, broker)) == (2, 2)


def test_a_return_to_an_older_leaders_log_is_refused(cluster, broker):
    broker.elect()
    broker.pay(2)
    older = SimpleNamespace(error=lambda: None, offset=lambda: 2, leader_epoch=lambda: 0)
    with pytest.raises(example.LogChanged, match="offset 2 has leader epoch 0"):
        follow(cluster, broker, 3, on_consume=lambda producer: producer.next_offset == 2 and [older])


def test_a_producer_without_a_fingerprint_continues_without_repeats(cluster, broker, monkeypatch):
    for _ in range(3):
        broker.pay(2)
        broker.elect()
    send_without_fingerprint(cluster, broker, range(1))
    # The records that were sent after the position span two epochs.
    monkeypatch.setattr(ringhold.Producer, "reached", lambda _: 4)
    follow(cluster, broker, 6)
    assert (balance(cluster, broker), position(cluster, broker)) == (6, 6)


@pytest.fixture
def airline(load, broker):
    """A node whose planes emit events. The example's consumer exists already, so they are stored."""
    with ringhold.start(actors=load(PLANE).Plane, timeout=120) as cluster:
        cluster.events("plane", consumer=f"kafka-{broker.topic}").close()
        yield cluster


def publish(cluster, broker, count):
    """Runs the example until it has processed `count` events, and at least one batch."""

    @contextlib.contextmanager
    def events(*arguments, **options):
        with cluster.events(*arguments, **options, timeout=120) as consumer:
            yield batches(consumer)

    def batches(consumer):
        received = 0
        for batch in consumer:
            yield batch
            received += len(batch)
            if received >= count:
                return

    example.publish(SimpleNamespace(events=events), broker.servers, broker.topic, "plane")


def depart(cluster, keys, delays):
    cluster.actors("plane").ask_many(keys, "Departed", delay=delays)


def unacknowledged(cluster):
    [consumer] = until(lambda: [each for each in cluster.admin.consumers() if not each["partial"]])
    return consumer["unacknowledged"]


def test_events_are_written_in_each_actors_order_despite_a_retry(airline, broker):
    keys = ["N1", "N2", "N3"]
    depart(airline, keys * 100, list(range(300)))
    broker.fail_next_write(confluent_kafka.KafkaError.NOT_ENOUGH_REPLICAS)
    publish(airline, broker, 300)
    records = broker.read()
    assert len({event_id for event_id, _, _ in records}) == len(records) == 300
    for first, key in enumerate(keys):
        expected = [{"Late": {"minutes": delay}} for delay in range(first, 300, 3)]
        assert [event["value"] for _, actor, event in records if actor == key] == expected
    assert unacknowledged(airline) == 0


@pytest.mark.parametrize("error", ["TOPIC_AUTHORIZATION_FAILED", "MSG_SIZE_TOO_LARGE"])
def test_a_failed_delivery_leaves_the_events_unacknowledged(airline, broker, error):
    depart(airline, ["N1"], [5])
    broker.fail_next_write(getattr(confluent_kafka.KafkaError, error))
    with pytest.raises(confluent_kafka.KafkaException):
        publish(airline, broker, 1)
    assert (broker.read(), unacknowledged(airline)) == ([], 1)
    publish(airline, broker, 1)
    assert ([event["value"]["Late"]["minutes"] for _, _, event in broker.read()], unacknowledged(airline)) == ([5], 0)


def test_an_event_that_is_written_again_has_the_same_id(airline, broker, monkeypatch):
    def stop(_):
        raise Stopped

    depart(airline, ["N1"], [5])
    with monkeypatch.context() as patch, pytest.raises(Stopped):
        patch.setattr(ringhold.EventBatch, "ack", stop)
        publish(airline, broker, 1)
    [event] = next(airline.events("plane", consumer=f"kafka-{broker.topic}", timeout=120))
    publish(airline, broker, 1)
    written = broker.read()
    assert datetime.fromisoformat(written[0][2]["time"]) == event.time
    as_json = {"id": str(event.id), "key": "N1", "time": written[0][2]["time"], "value": {"Late": {"minutes": 5}}}
    assert written == [(event.id, "N1", as_json)] * 2


def test_a_gap_is_logged_and_passed(airline, broker, caplog):
    airline.admin.set_settings(event_retention="1s")
    depart(airline, ["N1"], [5])
    until(lambda: unacknowledged(airline) == 0)
    airline.admin.set_settings(event_retention="unlimited")
    publish(airline, broker, 0)
    assert f"the topic {broker.topic} will lack events of plane: Gap(events_max=1)" in caplog.messages
    assert broker.read() == []
