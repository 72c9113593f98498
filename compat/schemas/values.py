"""Usage: values.py FELIXCTL BOOTSTRAP REGISTRY_URL HTTP_URL. Checks Felix's values with Confluent's client."""
import datetime
import io
import itertools
import json
import random
import subprocess
import sys
import urllib.error
import urllib.request
import uuid
from base64 import b64decode, b64encode
from decimal import Decimal

import fastavro
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    duration_pb2,
    json_format,
    message_factory,
    struct_pb2,
    text_format,
    timestamp_pb2,
    wrappers_pb2,
)

felixctl, bootstrap, registry_url, http_url = sys.argv[1:]
registry = SchemaRegistryClient({"url": registry_url})
topics = (f"t{i}" for i in itertools.count())
UTC = datetime.UTC


def run(*args, text=None):
    return subprocess.run([felixctl, "-b", bootstrap, "--schema-registry", registry_url, *args], check=True, text=True,
                          input=text, stdout=subprocess.PIPE, timeout=60).stdout


def call(path, body=None):
    try:
        with urllib.request.urlopen(http_url + path, body and body.encode(), 60) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def context(topic):
    return SerializationContext(topic, MessageField.VALUE)


def create_topic():
    topic = next(topics)
    run("topic", "create", topic, "--partitions", "1")
    return topic


def register(topic, schema, kind):
    return registry.register_schema(topic + "-value", Schema(json.dumps(schema), kind))


def store(topic, values):
    records = [{"value_base64": b64encode(value).decode()} for value in values]
    assert call(f"/topics/{topic}/batch", json.dumps({"records": records}))[0] == 200


def stored(topic):
    status, page = call(f"/topics/{topic}/partitions/0/records?encoding=base64&limit=1000")
    assert status == 200, page
    return [b64decode(record["value_base64"]) for record in page["records"]]


def accept(topic, text):
    """Returns the bytes that Felix stores for a JSON text."""
    status, body = call(f"/topics/{topic}/records?schema=latest", text)
    assert status == 200, (text, body)
    return stored(topic)[body["offset"]]


def reject(topic, text):
    status, body = call(f"/topics/{topic}/records?schema=latest", text)
    assert status == 400, (text, status, body)


def fails(function, *args):
    try:
        function(*args)
    except Exception:  # each logical type has its own exception
        return True
    return False


def with_id(schema_id, payload):
    return b"\0" + schema_id.to_bytes(4) + payload


def record_of(field_type):
    return {"type": "record", "name": "R", "fields": [{"name": "a", "type": field_type}]}


def check_avro_logical_types():
    text_id, last = "0b9f6c1e-3a52-4c7d-8e14-5d2a7f90c3b6", datetime.datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
    deserialize = AvroDeserializer(registry)
    for kind, name, good, meaning, bad in [
        ("string", "uuid", text_id, uuid.UUID(text_id), "user-17"),
        ("int", "date", 2932896, last.date(), 2932897),
        ("int", "date", -719162, datetime.date.min, -719163),
        ("int", "time-millis", 86399000, last.time(), 86400000),
        ("long", "time-micros", 0, datetime.time.min, 86400000000),
        ("long", "timestamp-millis", 253402300799000, last, 253402300800000),
        ("long", "timestamp-micros", 253402300799000000, last, 253402300800000000),
        ("long", "local-timestamp-millis", 253402300799000, last.replace(tzinfo=None), 1700000000000000),
        ("long", "local-timestamp-micros", 253402300799000000, last.replace(tzinfo=None), 1700000000000000000),
    ]:
        topic = create_topic()
        schema_id = register(topic, record_of({"type": kind, "logicalType": name}), "AVRO")
        assert deserialize(accept(topic, json.dumps({"a": good})), context(topic)) == {"a": meaning}, name
        reject(topic, json.dumps({"a": bad}))
        unchecked = io.BytesIO()
        fastavro.schemaless_writer(unchecked, kind, bad)
        assert fails(deserialize, with_id(schema_id, unchecked.getvalue()), context(topic)), name

    topic = create_topic()
    register(topic, record_of({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}), "AVRO")
    assert deserialize(accept(topic, '{"a": -99.99}'), context(topic)) == {"a": Decimal("-99.99")}
    for bad in "100", "0.001", '"9.99"':
        reject(topic, '{"a": ' + bad + "}")

    topic = create_topic()
    assert AvroSerializer(registry, '"bytes"')(b"t\xe9a", context(topic)) == accept(topic, '"t\\u00e9a"')


def check_json_patterns():
    deserialize = JSONDeserializer(None, schema_registry_client=registry)
    for pattern, good, bad in [
        (r"^[a-z]+$", "abc", "a1"),
        (r"^(?!\.)(?!.*\.\.)[\w.]+@[a-z]+\.[a-z]{2,}$", "a.b@c.de", "a..b@c.de"),
        (r"^(?=.*\d)(?=.*[A-Z]).{8,}$", "Password1", "password1"),
        (r"(?<!-)\d$", "a1", "-1"),
        (r"^(\w)\1$", "aa", "ab"),
        (r"^[\u00c0-\u00ff]$", "\u00e9", "e"),
        (r"^\S+$", "ab", "a\u00a0b"),
    ]:
        topic = create_topic()
        schema_id = register(topic, {"title": "Text", "type": "string", "pattern": pattern}, "JSON")
        assert deserialize(accept(topic, json.dumps(good)), context(topic)) == good, pattern
        reject(topic, json.dumps(bad))
        assert fails(deserialize, with_id(schema_id, json.dumps(bad).encode()), context(topic)), pattern


def message_classes(text):
    """Returns the classes of the messages in a FileDescriptorProto."""
    pool = descriptor_pool.DescriptorPool()
    for module in duration_pb2, struct_pb2, timestamp_pb2, wrappers_pb2:
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    file = pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    return {name: message_factory.GetMessageClass(message) for name, message in file.message_types_by_name.items()}


def field(name, number, kind, label="OPTIONAL"):
    kind = f'type_name: "{kind}"' if kind.startswith(".") else f"type: TYPE_{kind}"
    return f'field {{ name: "{name}" number: {number} label: LABEL_{label} {kind} }}'


def event_class(syntax):
    fields = [("state", ".State"), ("at", ".google.protobuf.Timestamp"), ("took", ".google.protobuf.Duration"),
              ("count", ".google.protobuf.Int64Value"), ("extra", ".google.protobuf.Struct"), ("text", "STRING"),
              ("ratio", "DOUBLE"), ("raw", "BYTES"), ("big", "UINT64")]
    imports = [f'dependency: "google/protobuf/{n}.proto"' for n in ("duration", "struct", "timestamp", "wrappers")]
    return message_classes(f"""name: "event.proto" syntax: "{syntax}" {" ".join(imports)}
        enum_type {{ name: "State" value {{ name: "NEW" number: 0 }} value {{ name: "DONE" number: 1 }} }}
        message_type {{ name: "Event" {" ".join(field(n, i + 1, k) for i, (n, k) in enumerate(fields))} }}""")["Event"]


def check_protobuf_enums_and_well_known_types():
    for syntax in "proto2", "proto3":
        event, topic = event_class(syntax), create_topic()
        ProtobufSerializer(event, registry)(event(), context(topic))
        good = [{"state": "DONE"}, {"state": 1}, {"at": "2026-01-02T03:04:05.000000006+01:00"}, {"took": "-1.5s"},
                {"count": "9007199254740993"}, {"count": 0}, {"extra": {"a": [1, None, {"b": "c"}]}}]
        bad = [{"state": "LOST"}, {"state": "done"}, {"at": "2026-01-02 03:04:05"}, {"at": "2026-02-30T00:00:00Z"},
               {"at": 1700000000}, {"took": "90m"}, {"took": "315576000001s"}, {"count": 1.5}, {"extra": [1]}]
        (good if syntax == "proto3" else bad).append({"state": 7})  # only the enums of proto3 are open
        for fields in good:
            got = ProtobufDeserializer(event)(accept(topic, json.dumps(fields)), context(topic))
            assert got == json_format.ParseDict(fields, event()), fields
        for fields in bad:
            reject(topic, json.dumps(fields))
            assert fails(json_format.ParseDict, fields, event()), fields


def copy_of(topic):
    """Exports and imports a topic. The copy's subject has the same schemas with other version numbers."""
    copy = create_topic()
    registry.set_compatibility(copy + "-value", "NONE")
    for version in reversed(registry.get_versions(topic + "-value")):
        url = f"{registry_url}/subjects/{topic}-value/versions/{version}"
        with urllib.request.urlopen(url, timeout=60) as response:
            source = json.load(response)
        source["schemaType"] = source.get("schemaType", "AVRO")
        registry.register_schema(copy + "-value", Schema.from_dict(source))
    export = run("consume", topic, "--exit", "-o", "json")
    run("produce", copy, "--format", "json", "--schema", copy + "-value", text=export)
    return copy


def check_copy_of_messages_and_versions():
    topic, messages = create_topic(), []
    first = field("order", 1, "STRING") + field("fax", 2, "STRING")
    second = field("order", 1, "STRING") + field("mail", 3, "STRING")
    for fields, values in (first, {"fax": "1"}), (second, {"mail": "m"}):
        classes = message_classes(f"""name: "money.proto" package: "shop" syntax: "proto3"
            message_type {{ name: "Paid" {fields} }} message_type {{ name: "Refunded" {fields} }}""")
        messages += [classes[name](order="o1", **values) for name in ("Refunded", "Paid")]
    store(topic, [ProtobufSerializer(type(m), registry)(m, context(topic)) for m in messages])
    assert len(registry.get_versions(topic + "-value")) == 2
    copy = copy_of(topic)
    assert stored(copy) == stored(topic)  # which includes the schema ID and the message's index
    for value, message in zip(stored(copy), messages, strict=True):
        assert ProtobufDeserializer(type(message))(value, context(copy)) == message


def check_random_values(seed):
    """Values pass from a serializer through Felix's decoder and encoder to a deserializer."""
    rng = random.Random(seed)

    def text():
        return rng.choice(["", "map", "null", "NaN", "\u00e9\u20ac\U0001f600", '\0"\\\n', str(rng.random())])

    def long():
        return rng.randint(-2**63, 2**63 - 1) >> rng.randrange(64)

    def double():
        return rng.choice([0.0, 0.1, 5e-324, float("inf"), rng.gauss(0, 1e20)])

    def tree(depth):
        if depth and rng.random() < 0.5:
            return {text(): tree(depth - 1) for _ in range(rng.randrange(3))}
        return rng.choice([None, True, long(), rng.random(), text(), [text()]])

    avro = json.dumps({"type": "record", "name": "R", "fields": [
        {"name": "any", "type": ["null", "long", "double", "string", "bytes", {"type": "map", "values": "long"}]},
        {"name": "nested", "type": ["null", {"type": "map", "values": {"type": "map", "values": "string"}}]},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 19, "scale": 3}},
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}}]})
    event = event_class("proto3")
    for serialize, deserialize, value in [
        (AvroSerializer(registry, avro), AvroDeserializer(registry), lambda: {
            "any": rng.choice([None, long(), double(), text(), rng.randbytes(3), {text(): long()}]),
            "nested": rng.choice([None, {text(): {text(): text()}}]), "price": Decimal(long()).scaleb(-3),
            "id": uuid.UUID(bytes=rng.randbytes(16)),
            "at": datetime.datetime.fromtimestamp(0, UTC) + datetime.timedelta(microseconds=long() >> 8)}),
        (ProtobufSerializer(event, registry), ProtobufDeserializer(event), lambda: event(
            state=rng.randrange(3), at={"seconds": long() >> 28, "nanos": rng.randrange(10**9)},
            count={"value": long()}, text=text(), ratio=double(), raw=rng.randbytes(3), big=long() % 2**64)),
        (lambda v, c: with_id(register(c.topic, {"title": "Tree"}, "JSON"), json.dumps(v).encode()),
         JSONDeserializer(None, schema_registry_client=registry), lambda: {"tree": tree(4)}),
    ]:
        topic, values = create_topic(), [value() for _ in range(200)]
        store(topic, [serialize(v, context(topic)) for v in values])
        copy = copy_of(topic)
        for data, want in zip(stored(copy), values, strict=True):
            got = deserialize(data, context(copy))
            assert got == want, (seed, got, want)


check_avro_logical_types()
check_json_patterns()
check_protobuf_enums_and_well_known_types()
check_copy_of_messages_and_versions()
check_random_values(seed=1)
