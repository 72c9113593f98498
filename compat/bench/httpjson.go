package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// jsonPage is the number of records in a read.
	jsonPage = 100
	// jsonBacklogRate exceeds the jobs that are claimed in a second.
	jsonBacklogRate = 20_000
)

// An order has about 1 KiB. The work for a schema grows with its values, of which these have 36 and 4.
var orderWithItems, orderWithText = newOrder(8, 250), newOrder(0, 940)

func newOrder(itemCount, noteBytes int) []byte {
	var items []string
	for i := range itemCount {
		items = append(items, fmt.Sprintf(`{"sku":"SKU-%04d","name":"%s","quantity":2,"price":19.5}`, i, strings.Repeat("i", 30)))
	}
	return fmt.Appendf(nil, `{"id":1234567,"customer":"%s","paid":true,"note":"%s","items":[%s]}`,
		strings.Repeat("c", 30), strings.Repeat("n", noteBytes), strings.Join(items, ","))
}

// orderFormat is a way to store an order. The raw one has no schema.
type orderFormat struct{ name, schemaType, schema string }

var orderFormats = []orderFormat{
	{name: "felix, raw"},
	{"felix, Avro", "AVRO", `{"type":"record","name":"Order","fields":[{"name":"id","type":"int"},
		{"name":"customer","type":"string"},{"name":"paid","type":"boolean"},{"name":"note","type":["null","string"],"default":null},
		{"name":"items","type":{"type":"array","items":{"type":"record","name":"Item","fields":[{"name":"sku","type":"string"},
		{"name":"name","type":"string"},{"name":"quantity","type":"int"},{"name":"price","type":"double"}]}}}]}`},
	{"felix, Protobuf", "PROTOBUF", `syntax = "proto3";
		message Order { int32 id = 1; string customer = 2; bool paid = 3; string note = 4; repeated Item items = 5; }
		message Item { string sku = 1; string name = 2; int32 quantity = 3; double price = 4; }`},
	{"felix, JSON Schema", "JSON", `{"type":"object","required":["id"],"properties":{"id":{"type":"integer"},
		"customer":{"type":"string"},"paid":{"type":"boolean"},"note":{"type":"string"},"items":{"type":"array","items":{"type":"object",
		"properties":{"sku":{"type":"string"},"name":{"type":"string"},"quantity":{"type":"integer"},"price":{"type":"number"}}}}}}`},
}

// orderVariants returns a variant for each format, starting with the raw one, and the formats by their variants' names.
func orderVariants() (variants []variant, formats map[string]orderFormat) {
	formats = map[string]orderFormat{}
	for _, f := range orderFormats {
		v := httpVariant.named(f.name)
		v.Env = []string{"FELIX_SCHEMA_REGISTRY_LISTEN=127.0.0.1:0"}
		variants, formats[f.name] = append(variants, v), f
	}
	return variants, formats
}

// orderTopic is a topic with orders in one format.
type orderTopic struct {
	orderFormat
	api   harness.HTTPAPI
	order []byte
}

// jsonOverHTTP compares values that the node converts by their schema with raw ones.
func (b *bench) jsonOverHTTP(ctx context.Context) {
	const write = "writes an order and waits for its acknowledgement"
	b.compareFormats(ctx, "write", write+". It has 36 values", orderWithItems, 0, (*orderTopic).write)
	b.compareFormats(ctx, "write-text", write+". It has 4 values", orderWithText, 0, (*orderTopic).write)
	b.compareFormats(ctx, "read", "reads 100 orders of 36 values", orderWithItems, jsonPage, (*orderTopic).read)
	b.compareFormats(ctx, "claim", "claims an order of 36 values and acknowledges it, in two requests", orderWithItems,
		int(b.window.Seconds()*jsonBacklogRate), (*orderTopic).claim)
}

// compareFormats writes the given number of orders before each trial.
func (b *bench) compareFormats(
	ctx context.Context, name, text string, order []byte, orders int, call func(*orderTopic, context.Context) error,
) {
	s := b.newScenario("http-json", name, "Each of 50 callers "+text+". An order is 1 KiB of JSON. "+
		"Each caller has a connection, without TLS or credentials.",
		"call/s", "p50 ms", "p99 ms", "server µs/call", report.ClientShare)
	variants, formats := orderVariants()
	topicOf := func(d *deployment) *orderTopic {
		return &orderTopic{formats[d.variant.name], harness.HTTPAPI{d.felix.HTTP}, order}
	}
	prepare := func(ctx context.Context, d *deployment) error {
		return errors.Join(topicOf(d).register(ctx, d.felix.Schemas),
			createResource(ctx, &d.felix, "stream", map[string]any{"stream": httpStream.Name, "durable": true, "shards": 1}))
	}
	run := func(ctx context.Context, d *deployment, window time.Duration, f report.Figures) error {
		topic := topicOf(d)
		if err := forEachKey(ctx, httpCallers, orders, func(ctx context.Context, _ string) error { return topic.write(ctx) }); err != nil {
			return err
		}
		return d.meter(f, "call", func() (int64, error) {
			h, err := closedLoop(ctx, httpCallers, httpKeys, func(ctx context.Context, _ string) error { return call(topic, ctx) }, during(window))
			quantiles(f, "", new(load.QuantilesOf(h)))
			return h.Count(), err
		})
	}
	b.compare(ctx, s, comparison{variants: variants, cost: "server µs/call", setUp: b.deploymentTrials(1, prepare, run)})
	if s != nil {
		for _, v := range variants[1:] {
			s.Compare(v.name, variants[0].name, report.Higher("throughput", "call/s"))
		}
	}
}

func (t *orderTopic) register(ctx context.Context, registry string) error {
	if t.schema == "" {
		return nil
	}
	body, _ := json.Marshal(map[string]string{"schemaType": t.schemaType, "schema": t.schema}) // strings cannot fail
	_, _, err := harness.HTTPAPI{registry}.Do(ctx, "POST /subjects/"+httpStream.Name+"-value/versions", nil, body)
	return err
}

func (t *orderTopic) write(ctx context.Context) error {
	request := "POST /topics/" + httpStream.Name + "/records"
	if t.schema != "" {
		request += "?schema=latest"
	}
	_, _, err := t.api.Do(ctx, request, nil, t.order)
	return err
}

// form returns the encoding of reads, and the field that it puts values in.
func (t *orderTopic) form() (encoding string, field []byte) {
	if t.schema == "" {
		return "auto", []byte(`"value":`)
	}
	return "json", []byte(`"value_json":`)
}

func (t *orderTopic) read(ctx context.Context) error {
	encoding, field := t.form()
	body, _, err := t.api.Do(ctx, "GET /topics/"+httpStream.Name+"/partitions/0/records?encoding="+encoding, nil, nil)
	if err == nil && bytes.Count(body, field) != jsonPage {
		return fmt.Errorf("the page is incomplete: %.200s", body)
	}
	return err
}

func (t *orderTopic) claim(ctx context.Context) error {
	encoding, field := t.form()
	queue := "POST /topics/" + httpStream.Name + "/queues/workers/"
	body, _, err := t.api.Do(ctx, queue+"claim", nil, []byte(`{"encoding":"`+encoding+`"}`))
	if err != nil {
		return err
	}
	if !bytes.Contains(body, field) {
		return fmt.Errorf("the claim has no order: %.200s", body)
	}
	_, rest, _ := bytes.Cut(body, []byte(`"receipt":`))
	receipt, _, _ := bytes.Cut(rest, []byte(","))
	_, _, err = t.api.Do(ctx, queue+"ack", nil, fmt.Appendf(nil, `{"receipts":[%s]}`, receipt))
	return err
}
