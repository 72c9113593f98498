package ctl

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestTopicDescribeShowsSchemaValidationAndItsRejections(t *testing.T) {
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create orders")
	run(cli.ExitOK, "schema register orders-value "+schemaFile(t, "s.avsc", itemSchema))
	if out := run(cli.ExitOK, "topic describe orders").out; strings.Contains(out, "require") || strings.Contains(out, "reject") {
		t.Errorf("got %s", out)
	}
	run(cli.ExitOK, "topic set orders -c confluent.value.schema.validation=true")
	run(cli.ExitOK, `produce orders {"n":1} --schema orders-value`)
	run(cli.ExitOK, "topic describe orders", "a schema of the subject orders-value", "0 since the brokers started")
	run(cli.ExitRejected, "produce orders tea",
		"the value has no schema ID, but orders requires one of the subject orders-value: encode it with --schema")
	run(cli.ExitOK, "schema register other "+schemaFile(t, "s.avsc", `"int"`))
	run(cli.ExitRejected, "produce orders 1 --schema other", "orders requires values with a schema of the subject orders-value")
	run(cli.ExitOK, "topic describe orders", "1 since the brokers started", "Z: the value has the schema ID 2, but")
	run(cli.ExitOK, "topic set orders -c confluent.key.schema.validation=true -c confluent.key.subject.name.strategy=RecordNameStrategy")
	run(cli.ExitOK, "topic describe orders", "keys require", "a schema of any subject")
	run(cli.ExitRejected, `produce orders {"n":1} --schema orders-value --key k`, "the key has no schema ID", "--key-schema")
	run(cli.ExitOK, `produce orders {"n":1} --schema orders-value --key 1 --key-schema other`)
}
