package integration

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// awaitSchemaGauges waits for the gauges of a target with one node.
func (m *mirrorTarget) awaitSchemaGauges(conflicts, failing int) {
	m.t.Helper()
	c := &http.Client{Transport: &http.Transport{DialContext: memnet.Of(m.t).DialContext, DisableKeepAlives: true}}
	testutil.Within(m.t, 2*time.Minute, func() error {
		time.Sleep(5 * time.Second)
		resp, err := c.Get("http://" + m.nodes[0].Addrs().Metrics + "/metrics")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		for name, value := range map[string]int{"schema_conflicts": conflicts, "schemas_failing": failing} {
			want := fmt.Sprintf(`felix_mirror_%s{mirror="m"} %d`, name, value)
			if !strings.Contains(string(body), want) {
				return fmt.Errorf("no metric %s: %+v", want, m.describe().Schemas)
			}
		}
		return err
	})
}

func TestOneSubjectDoesNotStopTheOtherSchemas(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m, ctx := startTarget(t, 1), startTarget(t, 1), t.Context()
		register := func(on *mirrorTarget, subject, text string) int {
			t.Helper()
			s, err := on.registry().CreateSchema(ctx, subject, sr.Schema{Schema: text})
			testutil.Must(t, err)
			return s.ID
		}
		_, err := kadm.NewClient(source.kafka()).CreateTopic(ctx, 1, 1, nil, "orders")
		testutil.Must(t, err)
		register(m, "local", `"boolean"`)
		register(source, "clash", `"bytes"`)
		old := register(source, "scratch", `"int"`)
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{
			RegistryURL: new("http://" + source.nodes[0].Addrs().SchemaRegistry),
		})
		m.awaitSchemaGauges(1, 0)
		if s := m.describe().Schemas; len(s.Conflicts) != 1 || !strings.Contains(s.Conflicts[0], "clash") {
			t.Errorf("the status is %+v", s)
		}

		for _, how := range []sr.DeleteHow{sr.SoftDelete, sr.HardDelete} {
			for _, subject := range []string{"scratch", "clash"} {
				_, err := source.registry().DeleteSubject(ctx, subject, how)
				testutil.Must(t, err)
			}
		}
		again, other := register(source, "scratch", `"string"`), register(source, "other", `"long"`)
		m.awaitSchemaGauges(0, 0)
		for id, want := range map[int]string{old: `"int"`, again: `"string"`, other: `"long"`} {
			if got, err := m.registry().SchemaByID(ctx, id); got.Schema != want {
				t.Errorf("ID %d is %s, %v", id, got.Schema, err)
			}
		}
		if got, err := m.registry().SchemaByVersion(ctx, "scratch", -1); got.ID != again || got.Version != 1 {
			t.Errorf("the latest version is %+v, %v", got, err)
		}

		source.nodes[0].Stop()
		m.awaitSchemaGauges(0, 1)
	})
}
