"""Deposits the payments of a Kafka partition exactly once, however often this program is killed and started.

Usage: python kafka.py SERVERS TOPIC PARTITION
A record's key is an account's number, and its value is like {"cents": 5}.
"""

import json
import sys

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, TopicPartition

import ringhold


def follow(cluster: ringhold.Cluster, servers: str, topic: str, partition: int) -> None:
    # Ringhold stores the position, so Kafka must not. If records have expired, that is an error.
    settings = {"group.id": "ringhold", "enable.auto.commit": False, "auto.offset.reset": "error"}
    consumer = Consumer({"bootstrap.servers": servers, **settings})
    try:
        with cluster.producer(f"{topic}/{partition}") as producer:
            accounts = producer.actors("account")
            consumer.assign([TopicPartition(topic, partition, producer.position or OFFSET_BEGINNING)])
            while True:
                records = consumer.consume(10_000, timeout=0.1)
                if error := next(filter(None, (record.error() for record in records)), None):
                    raise KafkaException(error)
                keys = [int(record.key()) for record in records]
                cents = [json.loads(record.value())["cents"] for record in records]
                accounts.at([record.offset() for record in records]).tell_many(keys, "Deposit", cents=cents)
    finally:
        consumer.close()


if __name__ == "__main__":
    with ringhold.connect() as connection:
        follow(connection, sys.argv[1], sys.argv[2], int(sys.argv[3]))
