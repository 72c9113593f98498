"""Usage: http_json.py BOOTSTRAP REGISTRY_URL WRITE_URL READ_URL. Sends records between Confluent's serializers and the HTTP API."""
import json
import sys
import urllib.request

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.rpc.error_details_pb2 import Help

bootstrap, registry_url, write_url, read_url = sys.argv[1:]
registry = SchemaRegistryClient({"url": registry_url})

SALE = {"item": "th\u00e9", "cups": 2**53 + 1, "note": None, "tags": ["hot"]}
AVRO = json.dumps({"type": "record", "name": "Sale", "fields": [
    {"name": "item", "type": "string"}, {"name": "cups", "type": "long"}, {"name": "note", "type": ["null", "string"]},
    {"name": "tags", "type": {"type": "array", "items": "string"}}]})
JSON = json.dumps({"title": "Sale", "type": "object", "properties": {"item": {"type": "string"}, "cups": {"type": "integer"}}})
# Help is not the first message of its file, which also has an import.
LINKS = {"links": [{"description": "menu", "url": "https://example.com"}]}

# Each format has a serializer for a configuration, a deserializer, a value, its JSON, and the rest of a write's query.
FORMATS = {
    "avro": (lambda conf: AvroSerializer(registry, AVRO, conf=conf), AvroDeserializer(registry), SALE, SALE, ""),
    "json": (lambda conf: JSONSerializer(JSON, registry, conf=conf), JSONDeserializer(None, schema_registry_client=registry),
             SALE, SALE, ""),
    "protobuf": (lambda conf: ProtobufSerializer(Help, registry, conf), ProtobufDeserializer(Help), Help(**LINKS), LINKS,
                 "&message=google.rpc.Help"),
}


def call(url, body=None):
    with urllib.request.urlopen(url, body and json.dumps(body).encode(), 60) as response:
        return json.load(response)


admin = AdminClient({"bootstrap.servers": bootstrap})
for created in admin.create_topics([NewTopic(topic, 1) for topic in FORMATS]).values():
    created.result()
producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused"})

for topic, (serializer, deserialize, value, as_json, query) in FORMATS.items():
    for conf in {}, {"schema.id.serializer": header_schema_id_serializer}:
        context = SerializationContext(topic, MessageField.VALUE, [])
        producer.produce(topic, serializer(conf)(value, context), headers=context.headers)
    assert producer.flush(60) == 0
    call(f"{write_url}/topics/{topic}/records?schema=latest{query}", as_json)

    consumer.assign([TopicPartition(topic, 0, 2)])
    written = consumer.poll(60).value()
    assert deserialize(written, SerializationContext(topic, MessageField.VALUE)) == value, (topic, written)
    records = call(f"{read_url}/topics/{topic}/partitions/0/records?encoding=json")["records"]
    assert [len(r["headers"]) for r in records] == [0, 1, 0], records
    records += call(f"{read_url}/topics/{topic}/queues/q/claim", {"count": 3, "encoding": "json"})["jobs"]
    schema_id = registry.get_latest_version(topic + "-value").schema_id
    assert [(r.get("schema_id"), r.get("value_json")) for r in records] == [(schema_id, as_json)] * 6, records
consumer.close()
