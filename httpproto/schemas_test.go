package httpproto

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
	"github.com/felixlog/felix/schemas/serde"
)

const (
	expansionBytes   = 50_000
	conversionMemory = 1 << 20
)

// newExpandingCall returns a request to a topic whose Avro schema adds expansionBytes to the element {} of an array. An
// older request keeps it from exceeding conversionMemory.
func newExpandingCall(t *testing.T, body string) (*call, *operation) {
	schema := `{"type":"array","items":{"type":"record","name":"R","fields":[{"name":"a","type":"string","default":"` +
		strings.Repeat("x", expansionBytes) + `"}]}}`
	registry := func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"subject":"t-value","id":1,"schema":%q}`, schema)
	}
	s := &Server{
		memory: budget.NewPool(budget.New(conversionMemory), budget.PoolOptions{Stall: httpserver.StallPolicy}),
		opts: Options{
			Schemas:  serde.NewCache(serde.NewSlots()),
			Registry: func(*auth.Identity, metadata.ClientCredential) http.Handler { return http.HandlerFunc(registry) },
		},
	}
	s.memory.TryAcquire(new(budget.Reservation), 1)
	permission, err := auth.ParsePermission("schema.read:subject:a/t-value")
	testutil.Must(t, err)
	c := &call{
		s: s, ctx: t.Context(), r: httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body)),
		query: url.Values{"schema": {"1"}}, client: &auth.Identity{Tenant: "a", Grants: auth.NewGrants("a", []auth.Permission{permission})},
	}
	c.transfer = httpserver.NewTransfer(httptest.NewRecorder(), c.r, &c.memory)
	return c, &operation{Namespace: ids.DefaultNamespace, Name: "t"}
}

func TestEncodedValueIsChargedWithItsDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, op := newExpandingCall(t, "[{}]")
		if err := c.encodeBody(op, new(newRecord)); err != nil || c.memory.Bytes() < expansionBytes {
			t.Errorf("got %v with %d bytes reserved", err, c.memory.Bytes())
		}
		c, op = newExpandingCall(t, "[{}"+strings.Repeat(",{}", 9)+"]")
		if err := c.encodeBody(op, new(newRecord)); errcode.Of(err) != errcode.Overloaded {
			t.Errorf("got %v", err)
		}
	})
}

func TestValuesAreNotDecodedWithoutMemory(t *testing.T) {
	const memoryWait = 10 * time.Second // as in package httpserver
	synctest.Test(t, func(t *testing.T) {
		c, op := newExpandingCall(t, "[{}]")
		var r newRecord
		testutil.Must(t, c.encodeBody(op, &r))
		c.s.memory.Release(&c.memory)
		jobs := make([]service.Job, 10)
		for i := range jobs {
			jobs[i].Record = &service.JobRecord{Value: r.value}
		}
		start := time.Now()
		page, err := c.decodeValues(jobs, noFields)
		n := len(page)
		if err != nil || n == 0 || n == len(jobs) || time.Since(start) != 0 || !bytes.Contains(page[n-1], []byte("value_json")) {
			t.Fatalf("the page has %d records and the error %v", n, err)
		}
		c.s.memory.TryAcquire(&c.memory, conversionMemory-1-c.memory.Bytes())
		page, err = c.decodeValues(jobs[n:], noFields)
		if errcode.Of(err) != errcode.Overloaded || time.Since(start) != memoryWait {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
		if len(page) != len(jobs)-n || !bytes.Contains(page[len(page)-1], []byte("schema_error")) {
			t.Errorf("got %.200s", page)
		}
	})
}

func TestLastSchemaHeaderCounts(t *testing.T) {
	name := []byte(serde.ValueHeader)
	headers := []recordbatch.RecordHeader{
		{Key: name, Value: []byte("first")}, {Key: name, Value: []byte("last")}, {Key: []byte(serde.ValueHeader + "x")},
	}
	if got := schemaHeader(headers); string(got) != "last" {
		t.Errorf("got %q", got)
	}
}
