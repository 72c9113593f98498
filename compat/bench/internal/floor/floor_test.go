package floor

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
)

// serve starts a server that stops with the test, and returns its address and the name of its file.
func serve(t *testing.T) (addr, name string) {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() { _ = Serve(l, file) }()
	return l.Addr().String(), file.Name()
}

func TestAnswersTheReadinessProbe(t *testing.T) {
	addr, _ := serve(t)
	c, err := rawkafka.Dial(addr, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	m, err := c.Metadata(nil, time.Minute)
	if err != nil || len(m.Brokers) != 1 {
		t.Fatalf("Metadata = %+v, %v; want one broker", m, err)
	}
}

func TestEveryAcknowledgedRecordIsInTheFileOnce(t *testing.T) {
	addr, name := serve(t)
	cl, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	var records []*kgo.Record
	for i := range 100 {
		value := fmt.Appendf(nil, "<value %d>", i)
		records = append(records, &kgo.Record{Topic: fmt.Sprint("topic-", i%3), Key: value[1:], Value: value})
	}
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	written, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range records {
		if n := bytes.Count(written, r.Value); n != 1 {
			t.Errorf("%s is in the file %d times", r.Value, n)
		}
	}
}
