package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// schemaValidation compares topics that validate schema IDs with others. Their records are the same.
func (b *bench) schemaValidation(ctx context.Context) {
	plain := noSyncVariant.named("felix, not validated")
	plain.Args = []string{"--schema-registry-listen", "127.0.0.1:0"}
	plain.Env = []string{noDelay, retentionEverySecond}
	validated := plain.named("felix, validated")
	validated.noBaseline = true
	for _, c := range []struct {
		codec       string
		recordBytes int
	}{{"", 1024}, {"", 256}, {"lz4", 256}, {"zstd", 256}} {
		codec := cmp.Or(c.codec, "uncompressed")
		s := b.newScenario("schemas", fmt.Sprintf("%s/record-%dB", codec, c.recordBytes), fmt.Sprintf("Like `produce`, "+
			"with %s batches of 64 KiB. Each value has %d bytes, and starts with a schema ID.", codec, c.recordBytes),
			throughputColumns...)
		if s == nil {
			continue
		}
		servers := map[string]*server.Server{} // by binary, so that both kinds of topic are in one process
		b.compare(ctx, s, comparison{
			variants: []variant{plain, validated}, cost: "core-s/GB",
			setUp: func(ctx context.Context, v variant) (_ trial, err error) {
				spec, configs := rawProduceSpec(64<<10), topicConfigs(segmentBytes)
				spec.Codec, spec.RecordBytes = c.codec, c.recordBytes
				if v.name == validated.name {
					configs["confluent.value.schema.validation"] = "true"
				}
				if servers[v.Binary] == nil {
					if servers[v.Binary], err = b.start(ctx, v.Config); err != nil {
						return nil, err
					}
				}
				srv := servers[v.Binary]
				err = b.newTopics(ctx, srv, &spec, configs)
				if err == nil {
					spec.SchemaID, err = registerSchema(ctx, srv.Schemas, spec.Topic+"-value")
				}
				return b.topicTrial(srv, spec, throughput), err
			},
		})
		s.Compare(validated.name, plain.name, throughputMeasures...)
	}
}

func registerSchema(ctx context.Context, registry, subject string) (id int, _ error) {
	response, _, err := harness.HTTPAPI{registry}.Do(ctx, "POST /subjects/"+subject+"/versions", nil,
		[]byte(`{"schemaType": "JSON", "schema": "{}"}`))
	var registered struct {
		ID int `json:"id"`
	}
	if err == nil {
		err = json.Unmarshal(response, &registered)
	}
	return registered.ID, err
}
