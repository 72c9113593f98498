package ctl

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

func TestAbortingATransactionUnblocksConsumers(t *testing.T) {
	addr, flag := startNodeWithRecords(t)
	cl := newKafkaClient(t, addr, kgo.TransactionalID("pay"), kgo.TransactionTimeout(10*time.Minute),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer cl.Close()
	err := cl.BeginTransaction()
	for range 5 { // each fills a fetch
		err = errors.Join(err, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "payments", Value: make([]byte, 600_000)}).FirstErr())
	}
	if err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitOK, "x\n", []string{"produce", "payments", flag})
	output := func(args ...string) string { return expectRun(t, cli.ExitOK, "", append(args, flag)).out }
	consume := func(isolation string) string {
		return output("consume", "payments", "--exit", "--format=%o", "--isolation", isolation)
	}
	if got := consume("read_committed") + "," + consume("read_uncommitted"); got != ",012345" {
		t.Errorf("read offsets %q", got)
	}
	for _, got := range []string{output("txn", "ls"), output("txn", "describe", "pay")} {
		if !strings.Contains(got, "Ongoing") || !strings.Contains(got, "payments:0") {
			t.Errorf("got %q", got)
		}
	}
	output("txn", "abort", "pay", "--yes")
	testutil.Eventually(t, "the abort completes", func() bool { return !strings.Contains(output("txn", "ls"), "pay") })
	if got := consume("read_committed"); got != "5" {
		t.Errorf("read offsets %q after the abort", got)
	}
	if cl.EndTransaction(t.Context(), kgo.TryCommit) == nil {
		t.Error("the producer committed the aborted transaction")
	}
	expectRun(t, cli.ExitNotFound, "", []string{"txn", "abort", "other", "--yes", flag})
}

func TestSubFromLastCountsRecordsAndNotOffsets(t *testing.T) {
	s := newServer(t)
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "payments", s.brokersFlag()})
	cl := newKafkaClient(t, s.Addrs().Kafka, kgo.TransactionalID("pay"), kgo.DefaultProduceTopic("payments"))
	defer cl.Close()
	for _, value := range []string{"a", "b", "c", "d"} { // a marker follows each
		err := errors.Join(cl.BeginTransaction(), cl.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr(),
			cl.EndTransaction(t.Context(), kgo.TryCommit))
		if err != nil {
			t.Fatal(err)
		}
	}
	sub := func(from, stop string) string {
		return expectRun(t, cli.ExitOK, "", []string{"sub", "payments", native, "--from", from, stop, s.configFlag()}).out
	}
	testutil.Eventually(t, "the last commit", func() bool { return sub("earliest", "--exit") == "a\nb\nc\nd\n" })
	for from, want := range map[string]string{"-1": "d\n", "-3": "b\nc\nd\n", "-5": "a\nb\nc\nd\n"} {
		if got := sub(from, "--exit"); got != want {
			t.Errorf("--from %s: got %q, want %q", from, got, want)
		}
	}
	if got := sub("-2", "--count=1"); got != "c\n" {
		t.Errorf("a subscription from -2 began with %q", got)
	}
}
