package console

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

const avroOrder = `{"type": "record", "name": "Order", "namespace": "shop", "fields": [
	{"name": "id", "type": "string"},
	{"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}},
	{"name": "items", "type": {"type": "array", "items": {"type": "record", "name": "Item", "fields": [
		{"name": "sku", "type": "string"}, {"name": "count", "type": "int"}]}}},
	{"name": "labels", "type": {"type": "map", "values": "string"}},
	{"name": "note", "type": ["null", "string"], "default": null},
	{"name": "payment", "default": null, "type": ["null", {"type": "record", "name": "Payment", "fields": [
		{"name": "amount", "default": null,
			"type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}]},
		{"name": "payer", "type": ["null", "string"], "default": null}]}]}]}`

const protobufOrder = `syntax = "proto3";
package shop;
message Order {
	enum Status { NEW = 0; PAID = 1; }
	message Item { string sku = 1; int32 count = 2; }
	message Payment { double amount = 1; optional string payer = 2; }
	string id = 1;
	Status status = 2;
	repeated Item items = 3;
	map<string, string> labels = 4;
	optional string note = 5;
	Payment payment = 6;
}`

const jsonOrder = `{"type": "object", "required": ["id", "status", "items"], "additionalProperties": false,
	"properties": {
		"id": {"type": "string", "pattern": "^[A-Z]-[0-9]{1,8}$"},
		"status": {"enum": ["NEW", "PAID"]},
		"items": {"type": "array", "items": {"$ref": "#/definitions/item"}},
		"labels": {"type": "object", "additionalProperties": {"type": "string"}},
		"note": {"type": ["null", "string"]},
		"payment": {"type": "object", "properties": {"amount": {"type": "number"}, "payer": {"type": "string"}}}},
	"definitions": {"item": {"type": "object", "required": ["sku"],
		"properties": {"sku": {"type": "string"}, "count": {"type": "integer", "minimum": 1}}}}}`

// order matches each of the three schemas.
const order = `{
  "id": "A-17",
  "status": "PAID",
  "items": [{"sku": "sencha", "count": 2}, {"sku": "teapot", "count": 1}],
  "labels": {"channel": "web", "region": "north"},
  "note": "Ring twice",
  "payment": {"amount": 19.99, "payer": "Ada"}
}`

// openPublishPage creates a topic with a schema for its values, and opens its Publish page as a user who may only
// publish to the topic and read the schema. It also returns the schema's ID.
func openPublishPage(t *testing.T, topic, schemaType, schema string) (*page, uint32) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "schema")
	check(t, os.WriteFile(file, []byte(schema), 0o600))
	shared.run(t, fmt.Sprintf("felixctl topic create %[1]s --partitions 1; "+
		"felixctl schema register %[1]s-value %s --type %s", topic, file, schemaType))
	var registered struct{ ID uint32 }
	check(t, json.Unmarshal([]byte(shared.run(t, "felixctl schema show "+topic+"-value --json")), &registered))

	user := topic + "-clerk"
	secret := shared.createUser(t, user,
		fmt.Sprintf("--grant stream.publish:default/%[1]s --grant schema.read:%[1]s-value", topic))
	p := signIn(t, shared.url(0), user, secret)
	p.open("/streams/default/" + topic + "/publish")
	return p, registered.ID
}

// expectOnlyOrder fails the test unless the topic has one record, whose value is order with the given schema ID.
func expectOnlyOrder(t *testing.T, topic string, schemaID uint32) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	fetches := shared.kafka(t, kgo.ConsumeTopics(topic)).PollFetches(ctx)
	check(t, fetches.Err())
	stored := string(fetches.Records()[0].Value)
	if prefix := string(binary.BigEndian.AppendUint32([]byte{0}, schemaID)); !strings.HasPrefix(stored, prefix) {
		t.Errorf("got the value %q, want the prefix %q", stored, prefix)
	}

	decoded := shared.run(t, "felixctl consume "+topic+" --exit")
	var got, want any
	check(t, json.Unmarshal([]byte(order), &want))
	if err := json.Unmarshal([]byte(decoded), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the topic has %s, want only %s", decoded, order)
	}
}

func TestOrdinaryUserPublishesWithEachSchemaType(t *testing.T) {
	for schemaType, schema := range map[string]string{"avro": avroOrder, "protobuf": protobufOrder, "json": jsonOrder} {
		t.Run(schemaType, func(t *testing.T) {
			topic := "checkout-" + schemaType
			p, schemaID := openPublishPage(t, topic, schemaType, schema)
			p.fill("value", order)
			p.click("Publish record")
			p.see("Published a record to partition 0 at offset 0")
			expectOnlyOrder(t, topic, schemaID)
		})
	}
}

func TestRejectedValueIsExplainedAndNotStored(t *testing.T) {
	p, schemaID := openPublishPage(t, "refunds", "avro", avroOrder)

	// Every field of the payment has a default, so an encoder could drop the amount and still match the schema.
	tooPrecise := strings.Replace(order, "19.99", "19.999", 1)
	p.fill("value", tooPrecise)
	p.click("Publish record")
	p.seeIn("[role=alert]", "does not match version 1 of refunds-value", "payment.amount")
	p.expectValue("value", tooPrecise)
	p.screenshot("publish-mismatch")

	p.fill("value", strings.Replace(order, "Ring twice", strings.Repeat("x", 64<<10), 1))
	p.click("Publish record")
	p.seeIn("[role=alert]", "too large", "felixctl")
	p.screenshot("publish-too-large")
	p.seeIn("form .command", "felixctl produce", "refunds", "--schema refunds-value", "--file FILE")

	p.fill("value", order)
	p.click("Publish record")
	p.see("Published a record to partition 0 at offset 0")
	expectOnlyOrder(t, "refunds", schemaID)
}
