"""Usage: records.py FELIXCTL BOOTSTRAP REGISTRY_URL. Sends Protobuf records between Confluent's serializer and felixctl."""
import json
import subprocess
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory, text_format, timestamp_pb2

felixctl, bootstrap, url = sys.argv[1:]

ITEM = """name: "item.proto" package: "shop" syntax: "proto3"
message_type { name: "Item" field { name: "sku" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }"""
# protoc makes this descriptor of ORDER_TEXT. The entry of the map comes before Paid.
ORDER = """name: "order.proto" package: "shop" syntax: "proto3"
dependency: "item.proto" dependency: "google/protobuf/timestamp.proto"
message_type {
  name: "Order"
  field { name: "card" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING oneof_index: 0 }
  field { name: "cash" number: 2 label: LABEL_OPTIONAL type: TYPE_BOOL oneof_index: 0 }
  field { name: "items" number: 3 label: LABEL_REPEATED type: TYPE_MESSAGE type_name: ".shop.Order.ItemsEntry" }
  nested_type {
    name: "ItemsEntry" options { map_entry: true }
    field { name: "key" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING }
    field { name: "value" number: 2 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Item" }
  }
  nested_type {
    name: "Paid" field { name: "at" number: 1 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp" }
  }
  nested_type { name: "Refunded" field { name: "reason" number: 1 label: LABEL_OPTIONAL type: TYPE_STRING } }
  oneof_decl { name: "payment" }
}"""
ORDER_TEXT = """syntax = "proto3"; package shop; import "item.proto"; import "google/protobuf/timestamp.proto";
message Order {
  oneof payment { string card = 1; bool cash = 2; }
  map<string, Item> items = 3;
  message Paid { google.protobuf.Timestamp at = 1; }
  message Refunded { string reason = 1; }
}"""
RECORDS = {
    "shop.Order": {"card": "visa", "items": {"first": {"sku": "tea"}}},
    "shop.Order.Paid": {"at": "2026-01-02T03:04:05Z"},
    "shop.Order.Refunded": {"reason": "cold"},
}
# The message indexes that Confluent's Java serializer writes for RECORDS: with a generated class, whose schema has the
# entry written out, and with ORDER_TEXT as the latest version.
JAVA_INDEXES = {"generated": [b"\0", b"\4\0\2", b"\4\0\4"], "by-hand": [b"\0", b"\4\0\0", b"\4\0\2"]}

pool = descriptor_pool.DescriptorPool()
pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
for text in ITEM, ORDER:
    pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
messages = [json_format.ParseDict(fields, message_factory.GetMessageClass(pool.FindMessageTypeByName(name))())
            for name, fields in RECORDS.items()]
registry = SchemaRegistryClient({"url": url})
admin = AdminClient({"bootstrap.servers": bootstrap})
for created in admin.create_topics([NewTopic(topic, 1) for topic in JAVA_INDEXES]).values():
    created.result()


def run(*args):
    return subprocess.run([felixctl, "-b", bootstrap, "--schema-registry", url, *args], check=True, text=True,
                          stdout=subprocess.PIPE, timeout=60).stdout


def read(topic, count):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = [record.value() for record in consumer.consume(count, 60)]
    consumer.close()
    assert len(values) == count, values
    return values


producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
for message in messages:
    serialize = ProtobufSerializer(type(message), registry)
    producer.produce("generated", serialize(message, SerializationContext("generated", MessageField.VALUE)))
assert producer.flush(60) == 0
shown = [json.loads(line) for line in run("consume", "generated", "--exit").splitlines()]
assert shown == list(RECORDS.values()), shown

registry.register_schema("by-hand-value", Schema(ORDER_TEXT, "PROTOBUF", [SchemaReference("item.proto", "item.proto", 1)]))
for topic, indexes in JAVA_INDEXES.items():
    for name, fields in RECORDS.items():
        run("produce", topic, json.dumps(fields), "--schema", topic + "-value", "--schema-message", name)
    values = read(topic, 6 if topic == "generated" else 3)
    for value, message, index in zip(values, messages * 2, indexes * 2):
        assert value[5:].startswith(index), (topic, value, index)
        # The first client has cached ORDER_TEXT, and would take it for a descriptor.
        deserialize = ProtobufDeserializer(type(message), schema_registry_client=SchemaRegistryClient({"url": url}))
        assert deserialize(value, SerializationContext(topic, MessageField.VALUE)) == message, (topic, value)
