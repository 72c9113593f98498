package ctl

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// readerAt reads partition 0 of a topic from offset at, to end, with --exit.
func newTestConsumer(t *testing.T, s *testServer, at, end int64) *consumer {
	t.Helper()
	a := &app{proc: Process{Out: &bytes.Buffer{}, Err: newSyncBuffer()}, settings: settings{brokers: s.addr, timeout: 5 * time.Second}}
	r := &consumer{
		app: a, flags: &consumeFlags{exit: true}, topic: "orders", monitor: newConnMonitor(a),
		print: func(dst []byte, _ *kgo.Record) []byte { return dst },
		ends:  map[int32]int64{0: end}, next: map[int32]int64{0: at}, leaders: map[int32]int32{},
	}
	var err error
	r.client, err = a.connect(t.Context(), kgo.FetchMaxWait(r.pollInterval()), kgo.WithHooks(r.monitor),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {0: kgo.NewOffset().At(at)}}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.client.Close)
	details, err := r.client.topics(t.Context(), []string{"orders"})
	if err != nil {
		t.Fatal(err)
	}
	r.leaders[0] = details["orders"].Partitions[0].Leader
	return r
}

func TestConsumerStopsAtCompactedTail(t *testing.T) {
	s := newServer(t)
	expectRun(t, exitOK, "a\nb\n", []string{"produce", "orders", s.flag()})
	r := newTestConsumer(t, s, 2, 2)
	r.next[0] = 1 // as if the record at 1 had been compacted away
	if err := r.run(t.Context()); err != nil || r.read != 0 || len(r.ends) != 0 {
		t.Errorf("got %v, %d records, unfinished %v", err, r.read, r.ends)
	}
}

func TestConsumerReportsTruncation(t *testing.T) {
	s := newServer(t)
	expectRun(t, exitOK, "a\nb\n", []string{"produce", "orders", s.flag()})
	err := newTestConsumer(t, s, 0, 5).run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "truncated to offset 2 from 5") || exitStatusOf(err) != exitFailure {
		t.Errorf("got %v, want a data loss error", err)
	}
}

// @ returns the address of a listener that accepts connections but never responds.
func unresponsiveAddr(t *testing.T) string {
	t.Helper()
	var lc net.ListenConfig
	ln, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln.Addr().String()
}

func TestUnresponsiveServer(t *testing.T) {
	addr := unresponsiveAddr(t)
	for _, args := range [][]string{{"topic", "list"}, {"produce", "t", "m"}, {"consume", "t"}, {"topic", "delete", "t", "--yes"}} {
		t.Run(args[0]+args[1], func(t *testing.T) {
			expectRun(t, exitUnreachable, "", append(args, "--timeout", "100ms", "--brokers", addr), "no response from the server at "+addr+" within 100ms")
		})
	}
}

func TestInterruptExitStatus(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	errs := newSyncBuffer()
	status := Main(ctx, Process{Args: []string{"topic", "list", "--brokers", unresponsiveAddr(t)}, In: strings.NewReader(""), Out: newSyncBuffer(), Err: errs})
	if status != exitInterrupted || errs.String() != "felixctl: interrupted\n" {
		t.Errorf("got status %d and %q", status, errs)
	}
}

func TestTLSAndSASLMismatch(t *testing.T) {
	plain := newServer(t)
	expectRun(t, exitUnreachable, "", []string{"topic", "list", "--tls", plain.flag()}, "omit --tls")
	expectRun(t, exitRejected, "", []string{"topic", "list", "--tenant", "a", "--token", "b", plain.flag()}, "omit --tenant")
	login := newServer(t, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret", "FELIX_KAFKA_TLS=false", "FELIX_ALLOW_INSECURE=1")
	expectRun(t, exitUnreachable, "", []string{"topic", "list", login.flag()}, "pass --tenant and --token")
	expectRun(t, exitRejected, "", []string{"topic", "list", "--tenant", "acme", "--token", "wrong", login.flag()}, "check --tenant and --token")
	expectRun(t, exitOK, "", []string{"topic", "list", "--tenant", "acme", "--token", "secret", login.flag()})
	secure := newServer(t, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret", "FELIX_KAFKA_TLS=true")
	expectRun(t, exitUnreachable, "", []string{"topic", "list", secure.flag()}, "if the server uses TLS, pass --tls or --ca-file")
	expectRun(t, exitUnreachable, "", []string{"topic", "list", "--tls", secure.flag()}, "specify the CA with --ca-file")
}
