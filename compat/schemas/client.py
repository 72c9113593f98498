"""Usage: client.py WRITE_URL READ_URL. Round-trips the messages of Google's generated Protobuf modules."""
import importlib
import pkgutil
import sys

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.logging.type.http_request_pb2 import HttpRequest
from google.rpc.error_details_pb2 import Help

writer, reader = (SchemaRegistryClient({"url": url}) for url in sys.argv[1:])
checked = 0
for package in ("google.api", "google.rpc"):
    for info in pkgutil.iter_modules(importlib.import_module(package).__path__, package + "."):
        if not info.name.endswith("_pb2"):
            continue
        module = importlib.import_module(info.name)
        for name in list(module.DESCRIPTOR.message_types_by_name)[-1:]:
            message, context = getattr(module, name), SerializationContext(info.name, MessageField.VALUE)
            data = ProtobufSerializer(message, writer)(message(), context)
            assert ProtobufDeserializer(message, schema_registry_client=reader)(data, context) == message(), info.name
            # The text that the registry printed must be the same schema as the descriptor.
            stored = reader.get_latest_version(info.name + "-value")
            assert writer.register_schema("text." + info.name, stored.schema) == stored.schema_id, info.name
            checked += 1
assert checked > 20, checked

# A client caches the response to its registration, and its deserializer then reads the schema from that cache.
# The schema of HttpRequest is new to the registry, and that of Help is already stored under another subject.
for sent in (HttpRequest(status=404), Help(links=[Help.Link(url="https://example.com")])):
    shared = SchemaRegistryClient({"url": sys.argv[1]})
    context = SerializationContext("shared." + sent.DESCRIPTOR.name, MessageField.VALUE)
    data = ProtobufSerializer(type(sent), shared)(sent, context)
    assert ProtobufDeserializer(type(sent), schema_registry_client=shared)(data, context) == sent, context.topic
