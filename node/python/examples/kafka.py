"""Connects actors to Kafka, in either direction. This program can be killed and started at any time.

python kafka.py SERVERS TOPIC PARTITION
    Deposits the payments of a partition exactly once. A record's key is an account's number, and its value is like
    {"cents": 5}.

python kafka.py SERVERS TOPIC --events TYPE
    Writes the events of an actor type to a topic at least once. A record's key is the actor's key, and its value is
    the event as a webhook gets it, with `id`, `key`, `time` and `value`. Readers skip repeats by the header `id`.
"""

import itertools
import json
import logging
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient

import ringhold


class LogChanged(Exception):
    """The partition no longer continues from the records that were read."""

    def __init__(self, name: str, cause: str) -> None:
        advice = "Reconcile the accounts before you delete the producer: it would then deposit the whole partition"
        super().__init__(f"cannot follow {name}: {cause}. {advice}, including payments that are already deposited")


def follow(cluster: ringhold.Cluster, servers: str, topic: str, partition: int) -> None:
    name = f"{topic}/{partition}"
    # Ringhold stores the position, so Kafka must not. Expired records and a truncated log are errors.
    settings = {"group.id": "ringhold", "enable.auto.commit": False, "auto.offset.reset": "error"}
    admin = AdminClient({"bootstrap.servers": servers})
    with Consumer({"bootstrap.servers": servers, **settings}) as consumer, cluster.producer(name) as producer:
        cluster_id = str(consumer.list_topics(topic, timeout=60).cluster_id)
        source = identify(admin, cluster_id, topic)
        # The fingerprint contains the topic's identity, and the leader epoch of all records sent after the position.
        saved_source, epoch = json.loads(producer.fingerprint) if producer.fingerprint else (source, -1)
        low, high = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=60)
        start, reached = producer.position, producer.reached()
        if start == 0 and not producer.fingerprint:
            start = min(low, reached) if reached else low
        if source != saved_source:
            raise LogChanged(name, f"the topic was recreated: it was {saved_source}, and is now {source}")
        if high < reached:
            raise LogChanged(name, f"the log ends at offset {high}, but was already read up to offset {reached}")
        if start < low:
            raise LogChanged(name, f"offsets {start} to {low - 1} expired, and their payments may be missing")
        if not producer.fingerprint:
            producer.skip_to(start)
            producer.flush(fingerprint=json.dumps([source, epoch]).encode())

        def track_epoch(new: int | None, first: int, last: int) -> None:
            """Checks and saves the leader epoch of the offsets `first` to `last`, before they are sent or skipped."""
            nonlocal epoch
            # Offsets that were sent without a saved epoch can span several epochs, so only their last one is saved.
            if new is None or new == epoch or (epoch == -1 and last + 1 < reached):
                return
            if epoch != -1 and (new < epoch or first < reached):
                raise LogChanged(name, f"the log was truncated: offset {first} has leader epoch {new}, not {epoch}")
            epoch = new
            producer.skip_to(first)
            producer.flush(fingerprint=json.dumps([source, epoch]).encode())

        # Unlike `assign`, `seek` asks the broker whether the epoch was truncated before this offset (KIP-320).
        consumer.assign([TopicPartition(topic, partition, start, leader_epoch=epoch)])
        consumer.seek(TopicPartition(topic, partition, start, leader_epoch=epoch))
        while True:
            records = consumer.consume(10_000, timeout=0.1)
            if error := next(filter(None, (record.error() for record in records)), None):
                if error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION):
                    raise LogChanged(name, f"the log was truncated or recreated, or records expired ({error.str()})")
                raise KafkaException(error)
            # The consumer's position also passes transaction markers, which `consume` does not return.
            [end] = consumer.position([TopicPartition(topic, partition)])
            if not records and end.offset <= producer.next_offset:
                continue
            if identify(admin, cluster_id, topic) != source:
                raise LogChanged(name, "the topic was recreated")
            for new, group in itertools.groupby(records, lambda record: record.leader_epoch()):
                batch = list(group)
                track_epoch(new, batch[0].offset(), batch[-1].offset())
                deposit(producer, name, batch)
            track_epoch(end.leader_epoch, end.offset - 1, end.offset - 1)
            producer.skip_to(end.offset)


def identify(admin: AdminClient, cluster_id: str, topic: str) -> str:
    # confluent-kafka's mock broker has no controller, so it cannot describe topics.
    if cluster_id.startswith("mockCluster"):
        return cluster_id
    description = admin.describe_topics(TopicCollection([topic]), request_timeout=60)[topic].result()
    return f"{description.topic_id} in cluster {cluster_id}"


def deposit(producer: ringhold.Producer, name: str, records: list[Message]) -> None:
    offsets, keys, amounts = [], [], []
    try:
        for record in records:
            key, value = record.key(), record.value()
            if key is None or value is None:
                logging.warning("skipping offset %d of %s: the record has no key or no value", record.offset(), name)
                continue
            account, cents = int(key), json.loads(value)["cents"]
            if not (0 <= account < 2**64 and type(cents) is int and -(2**63) <= cents < 2**63):
                raise ValueError("the key must be an unsigned integer of 64 bits, and cents a signed one")
            offsets.append(record.offset())
            keys.append(account)
            amounts.append(cents)
    except (KeyError, RecursionError, TypeError, ValueError) as error:
        producer.actors("account").at(offsets).tell_many(keys, "Deposit", cents=amounts)
        producer.skip_to(record.offset())
        producer.flush()
        raise ValueError(f"cannot read offset {record.offset()} of {name}: {error!r}") from error
    producer.actors("account").at(offsets).tell_many(keys, "Deposit", cents=amounts)


def publish(cluster: ringhold.Cluster, servers: str, topic: str, actor_type: str) -> None:
    # No record may overtake a failed one: Kafka's producer retries in order for ever, and stops if it cannot retry.
    ordered = {"enable.idempotence": True, "enable.gapless.guarantee": True, "message.timeout.ms": 0}
    # The queue needs no limit, because it holds only one batch.
    kafka = Producer({"bootstrap.servers": servers, "queue.buffering.max.messages": 0, **ordered})
    errors: list[KafkaError] = []

    def on_delivery(error: KafkaError | None, _: Message) -> None:
        if error:
            errors.append(error)

    with cluster.events(actor_type, consumer=f"kafka-{topic}", accept_gaps=True) as consumer:
        for batch in consumer:
            if batch.gap:
                logging.error("the topic %s will lack events of %s: %s", topic, actor_type, batch.gap)
            for value in batch.to_json():
                event = json.loads(value)
                kafka.produce(topic, value, str(event["key"]), headers={"id": event["id"]}, on_delivery=on_delivery)
            # `flush` also returns after failed deliveries, which only the callback reports.
            if kafka.flush() or errors:
                raise KafkaException(*errors[:1])
            batch.ack()


if __name__ == "__main__":
    with ringhold.connect() as connection:
        if sys.argv[3] == "--events":
            publish(connection, sys.argv[1], sys.argv[2], sys.argv[4])
        else:
            follow(connection, sys.argv[1], sys.argv[2], int(sys.argv[3]))
