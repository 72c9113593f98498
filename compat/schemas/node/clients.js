// Usage: clients.js WRITE_URL READ_URL. Each client writes through one node and reads through the other.
const assert = require("node:assert/strict");
const kafkajs = require("@kafkajs/confluent-schema-registry");
const confluent = require("@confluentinc/schemaregistry");

const urls = process.argv.slice(2);
const value = { item: "tea" };
const schemas = {
  AVRO: '{"type": "record", "name": "Order", "namespace": "shop", "fields": [{"name": "item", "type": "string"}]}',
  JSON: '{"type": "object", "properties": {"item": {"type": "string"}}}',
  PROTOBUF: 'syntax = "proto3"; package shop; message Order { string item = 1; }',
};

async function checkKafkaJS() {
  const [writer, reader] = urls.map((host) => new kafkajs.SchemaRegistry({ host }));
  for (const [type, schema] of Object.entries(schemas)) {
    const subject = `kafkajs-${type}`;
    const { id } = await writer.register({ type, schema }, { subject });
    assert.equal((await reader.decode(await writer.encode(id, value))).item, value.item);
    assert.equal(await reader.getRegistryIdBySchema(subject, { type, schema }), id);
  }
}

async function checkConfluent() {
  const [writer, reader] = urls.map((url) => new confluent.SchemaRegistryClient({ baseURLs: [url] }));
  const { VALUE } = confluent.SerdeType;
  for (const format of ["Avro", "Json"]) {
    const topic = `confluent-${format}`;
    const schemaType = format.toUpperCase();
    await writer.register(`${topic}-value`, { schemaType, schema: schemas[schemaType] });
    const bytes = await new confluent[`${format}Serializer`](writer, VALUE, { useLatestVersion: true }).serialize(topic, value);
    const read = await new confluent[`${format}Deserializer`](reader, VALUE, {}).deserialize(topic, bytes);
    assert.equal(read.item, value.item);
  }
  // The deserializer needs the schema as a descriptor.
  const id = await writer.register("confluent-proto-value", { schemaType: "PROTOBUF", schema: schemas.PROTOBUF });
  const bytes = Buffer.from("\0....\0\n\x03tea");
  bytes.writeInt32BE(id, 1);
  const read = await new confluent.ProtobufDeserializer(reader, VALUE, {}).deserialize("confluent-proto", bytes);
  assert.equal(read.item, value.item);
}

checkKafkaJS().then(checkConfluent);
