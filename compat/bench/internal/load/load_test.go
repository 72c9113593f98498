package load

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

// run runs spec against a new fake server.
func run(t *testing.T, spec Spec) (*Result, error) {
	t.Helper()
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(4, "t"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	spec.Broker, spec.ServerPID, spec.Topic = c.ListenAddrs()[0], os.Getpid(), "t"
	in, err := json.Marshal(spec)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := Run(t.Context(), bytes.NewReader(in), &out); err != nil {
		return nil, err
	}
	begin, rest, ok := strings.Cut(out.String(), "\n")
	res := &Result{}
	if err := json.Unmarshal([]byte(rest), res); err != nil || !ok || begin != "begin" {
		t.Fatalf("output %q, error %v", out.String(), err)
	}
	return res, nil
}

func TestLoadsReportRecordCounts(t *testing.T) {
	const size = 100
	for name, spec := range map[string]Spec{
		"produce": {
			Kind: Produce, Client: "franz", LingerMS: 1, Bytes: 2_000_000,
			WarmBytes: 200_000,
		},
		"produce round-robin": {
			Kind: Produce, Client: "franz", LingerMS: 1, Bytes: 2_000_000,
			BatchBytes: 4096,
		},
		"raw produce": {Kind: Produce, Client: "raw", Producers: 2, BatchBytes: 4096, Bytes: 2_000_000, WarmBytes: 200_000},
		"latency":     {Kind: Latency, Client: "franz", Consumers: 2, Rate: 40_000, Seconds: 0.5},
		"fixed rate":  {Kind: FixedRate, Client: "franz", Producers: 3, RecordsPerKey: 10, Rate: 40_000, Seconds: 0.5},
	} {
		t.Run(name, func(t *testing.T) {
			spec.Partitions, spec.RecordBytes = 4, size
			res, err := run(t, spec)
			if err != nil {
				t.Fatal(err)
			}
			if res.Bytes < 2_000_000 || res.Bytes != res.Records*size || res.Seconds <= 0 {
				t.Errorf("result %+v", res)
			}
			if spec.Kind == Produce && res.AllRecords < res.Records+spec.WarmBytes/size {
				t.Errorf("%d records in all, %d measured", res.AllRecords, res.Records)
			}
		})
	}
}

func TestRawProduceObeysRate(t *testing.T) {
	res, err := run(t, Spec{
		Kind: Produce, Client: "raw", Partitions: 4, Producers: 2, RecordBytes: 100, Bytes: 20_000, Rate: 1000,
	})
	if err != nil || res.Records != 200 || res.Seconds < 0.19 {
		t.Errorf("result %+v, error %v", res, err)
	}
}

func TestUnknownLoadIsRejected(t *testing.T) {
	if _, err := run(t, Spec{Kind: "juggle", Client: "franz"}); err == nil {
		t.Error("no error")
	}
}

func TestPaceKeepsIntendedTimes(t *testing.T) {
	for _, exact := range []bool{false, true} {
		var last time.Time
		start := time.Now()
		n := pace(t.Context(), exact, 1000, 50*time.Millisecond, func(i int64, intended time.Time) {
			if i > 0 && intended.Sub(last).Round(10*time.Microsecond) != time.Millisecond {
				t.Errorf("record %d: %v after the one before", i, intended.Sub(last))
			}
			if time.Now().Before(intended) {
				t.Errorf("record %d was sent early", i)
			}
			last = intended
		})
		if took := time.Since(start); n != 50 || took < 49*time.Millisecond {
			t.Errorf("exact %v: %d records in %v", exact, n, took)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if n := pace(ctx, false, 1e6, time.Hour, func(int64, time.Time) {}); n != 0 {
		t.Errorf("%d records after the end", n)
	}
}
