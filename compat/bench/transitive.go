package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/harness"
)

const (
	transitiveVersions = 199
	transitiveFields   = 1000
)

// transitiveCheck measures the compatibility check of a schema with a long history.
func (b *bench) transitiveCheck(ctx context.Context) {
	s := b.newScenario("transitive", "versions-200", "A subject at the level FULL_TRANSITIVE has 199 versions of a Protobuf "+
		"message with about 1,000 fields. A client checks a new version, and then sends the same request again.",
		"ms", "repeat ms")
	b.compare(ctx, s, comparison{variants: []variant{noSyncVariant}, setUp: b.transitiveTrials})
}

func (b *bench) transitiveTrials(ctx context.Context, v variant) (trial, error) {
	ports, err := harness.FreePorts(1)
	if err != nil {
		return nil, err
	}
	addr := fmt.Sprint("127.0.0.1:", ports[0])
	v.Args = []string{"--schema-registry-listen", addr}
	if _, err := b.start(ctx, v.Config); err != nil {
		return nil, err
	}
	send := func(ctx context.Context, request string, body map[string]string) (string, error) {
		text, _ := json.Marshal(body) // strings always encode
		response, _, err := harness.HTTPAPI{addr}.Do(ctx, request, http.Header{"Content-Type": {"application/json"}}, text)
		return string(response), err
	}
	for i := 0; i < transitiveVersions && err == nil; i++ {
		_, err = send(ctx, "POST /subjects/s/versions", wideMessage(i))
	}
	if err == nil {
		_, err = send(ctx, "PUT /config/s", map[string]string{"compatibility": "FULL_TRANSITIVE"})
	}
	next := transitiveVersions
	return func(ctx context.Context, _ time.Duration) (report.Figures, error) {
		f, schema := report.Figures{}, wideMessage(next)
		next++
		for _, column := range []string{"ms", "repeat ms"} {
			start := time.Now()
			response, err := send(ctx, "POST /compatibility/subjects/s/versions", schema)
			if !strings.Contains(response, `"is_compatible":true`) {
				return nil, errors.Join(fmt.Errorf("the check did not pass: %s", response), err)
			}
			f[column] = millis(time.Since(start))
		}
		return f, nil
	}, err
}

// wideMessage returns the request for a schema that has one more field with each version.
func wideMessage(version int) map[string]string {
	var fields strings.Builder
	for i := 1; i <= transitiveFields+version; i++ {
		fmt.Fprintf(&fields, "  string field_%d = %[1]d;\n", i)
	}
	return map[string]string{"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\";\nmessage M {\n" + fields.String() + "}\n"}
}
