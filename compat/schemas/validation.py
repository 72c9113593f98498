"""Usage: validation.py BOOTSTRAP REGISTRY_URL. Writes with Confluent's serializers to topics that validate schema IDs."""
import itertools
import json
import sys

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition, schema_registry
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.rpc.error_details_pb2 import Help

bootstrap, url = sys.argv[1:]
registry = schema_registry.SchemaRegistryClient({"url": url})
PARTITIONS = 3  # one for each node
STRATEGIES = {
    "TopicNameStrategy": schema_registry.topic_subject_name_strategy,
    "TopicRecordNameStrategy": schema_registry.topic_record_subject_name_strategy,
    "RecordNameStrategy": schema_registry.record_subject_name_strategy,
}
PLACES = {"prefix": schema_registry.prefix_schema_id_serializer, "header": schema_registry.header_schema_id_serializer}
AVRO = json.dumps({"type": "record", "name": "AvroOrder", "fields": [{"name": "item", "type": "string"}]})
JSON = json.dumps({"title": "JsonOrder", "type": "object", "properties": {"item": {"type": "string"}}})
# Each format has a value, and the constructors of its serializer and deserializer.
FORMATS = {
    "avro": ({"item": "green tea"}, lambda conf: AvroSerializer(registry, AVRO, conf=conf), lambda: AvroDeserializer(registry)),
    "json": ({"item": "green tea"}, lambda conf: JSONSerializer(JSON, registry, conf=conf),
             lambda: JSONDeserializer(None, schema_registry_client=registry)),
    "protobuf": (Help(links=[Help.Link(url="tea")]), lambda conf: ProtobufSerializer(Help, registry, conf),
                 lambda: ProtobufDeserializer(Help, schema_registry_client=registry)),
}
CASES = {".".join(case): case for case in itertools.product(FORMATS, STRATEGIES, PLACES)}

admin = AdminClient({"bootstrap.servers": bootstrap})
for created in admin.create_topics([NewTopic("py-" + name.replace(".", "_"), PARTITIONS, config={
    f"confluent.{part}.{config}": value for part in ("key", "value") for config, value in (
        ("schema.validation", "true"), ("subject.name.strategy", "io.confluent.kafka.serializers.subject." + strategy))
}) for name, (_, strategy, _) in CASES.items()]).values():
    created.result()
producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "compression.type": "lz4"})
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "fetch.wait.max.ms": 10})


def send(topic, partition, **record):
    """Returns the code of the error, or None."""
    errors = []
    producer.produce(topic, partition=partition, on_delivery=lambda error, _: errors.append(error), **record)
    assert producer.flush(60) == 0
    return errors[0] and errors[0].code()


foreign = b"\0" + registry.register_schema("foreign-value", schema_registry.Schema('"boolean"', "AVRO")).to_bytes(4)
for name, (kind, strategy, place) in CASES.items():
    topic = "py-" + name.replace(".", "_")
    sent, new_serializer, new_deserializer = FORMATS[kind]
    record = {"headers": []}
    for part in MessageField.KEY, MessageField.VALUE:
        serialize = new_serializer({"subject.name.strategy": STRATEGIES[strategy], "schema.id.serializer": PLACES[place]})
        record[part.value] = serialize(sent, SerializationContext(topic, part, record["headers"]))
    assert len(record["headers"]) == (2 if place == "header" else 0), record
    for partition in range(PARTITIONS):
        assert send(topic, partition, value=b"tea") == KafkaError.INVALID_RECORD, topic
        assert send(topic, partition, **record) is None, topic
    assert send(topic, 0, key=b"tea") == KafkaError.INVALID_RECORD, topic
    assert send(topic, 0, value=None) is None, topic
    assert send(topic, 0, value=foreign) == (None if strategy == "RecordNameStrategy" else KafkaError.INVALID_RECORD), topic

    consumer.assign([TopicPartition(topic, 0, 0)])
    first = consumer.poll(60)
    assert new_deserializer()(first.value(), SerializationContext(topic, MessageField.VALUE, first.headers())) == sent, topic
consumer.close()
