"""Runs the code for Kafka in docs/guide/FENCING.md with confluent-kafka, against librdkafka's mock broker."""

import importlib.util
import os
import sys
from unittest import mock

from harness import PATIENCE, ROOT, ServerTest, await_that, block, function, require

sys.path.insert(0, str(ROOT / "clients/python/src"))
import ticketing.blocking

CODE = block("guide/FENCING.md", "Kafka")
WITHOUT_FLUSH = CODE.partition("        producer.flush()")[0]


class Kafka(ServerTest):
    def setUp(self) -> None:
        require("confluent-kafka", importlib.util.find_spec("confluent_kafka"))
        import confluent_kafka

        super().setUp()
        with mock.patch.dict(os.environ, self.cluster.client_settings, clear=True):
            self.locks = self.enterContext(ticketing.blocking.Client.from_env())
        self.kafka = confluent_kafka
        # The broker lives in this client, and listens on loopback.
        self.broker = self.kafka.Producer({"test.mock.num.brokers": 1, "log_level": 0})
        (address,) = self.broker.list_topics("orders", timeout=PATIENCE).brokers.values()
        self.settings = {"bootstrap.servers": f"{address.host}:{address.port}", "log_level": 0}
        # They send only when they are flushed, so no result depends on their speed.
        self.first, self.second = (self.kafka.Producer(self.settings | {"linger.ms": 250_000}) for _ in range(2))

    def accepted(self, count: int) -> list[str]:
        """Reads that many records, and returns the values of those that pass the fence."""
        consumer = self.kafka.Consumer(self.settings | {"group.id": "shop", "enable.auto.commit": False})
        self.addCleanup(consumer.close)
        partitions = consumer.list_topics("orders", timeout=PATIENCE).topics["orders"].partitions
        consumer.assign([self.kafka.TopicPartition("orders", it, self.kafka.OFFSET_BEGINNING) for it in partitions])
        check_fence, greatest, values = function(CODE, "check_fence"), {}, []
        for _ in range(count):
            record = await_that("a record arrives", lambda: consumer.poll(1))
            try:
                check_fence(record, greatest)
            except PermissionError:
                continue
            values.append(record.value().decode())
        return values

    def publish_in_turn(self, code: str) -> list[str]:
        """Two healthy holders publish a record each, and the first one's producer is the slower."""
        for producer, value in [(self.first, "first"), (self.second, "second")]:
            function(code, "publish")(self.locks, producer, "orders", "order-1", value)
        self.assertEqual([producer.flush(PATIENCE) for producer in (self.second, self.first)], [0, 0])
        return self.accepted(2)

    def test_healthy_holders_keep_their_order(self) -> None:
        self.assertEqual(self.publish_in_turn(CODE), ["first", "second"])

    def test_without_the_flush_a_valid_record_is_dropped(self) -> None:
        self.assertEqual(self.publish_in_turn(WITHOUT_FLUSH), ["second"])

    def test_a_record_that_is_not_delivered_raises(self) -> None:
        # Its record expires, because the broker speaks no TLS.
        producer = self.kafka.Producer(self.settings | {"security.protocol": "ssl", "message.timeout.ms": 100})
        with self.assertRaisesRegex(OSError, "not delivered.*TIMED_OUT"):
            function(CODE, "publish")(self.locks, producer, "orders", "order-1", "lost")

    def test_a_consumer_drops_only_the_records_of_a_late_holder(self) -> None:
        log = [("a", 1), ("a", 2), ("a", 1), ("b", 1), ("a", 2)]
        for offset, (key, token) in enumerate(log):
            self.first.produce("orders", str(offset), key, partition=0, headers={"fence": str(token)})
        self.assertEqual(self.first.flush(PATIENCE), 0)
        self.assertEqual(self.accepted(len(log)), ["0", "1", "3", "4"])
