package kubernetes

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/compat/harness"
)

const (
	loadTopic      = "load"
	loadPartitions = 6
)

// forwardedConn is a connection through a kubectl port-forward of its own.
type forwardedConn struct {
	net.Conn
	stop func()
}

func (c forwardedConn) Close() error {
	defer c.stop()
	return c.Conn.Close()
}

// dial connects to the pod that addr names, and verifies its certificate for that name.
func (r *release) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	// The client sets no deadline for a custom dialer, so a tunnel that never responds would stop it for good.
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	host, port, _ := strings.Cut(addr, ":")
	pod, _, _ := strings.Cut(host, ".")
	argv := r.kubectlArgv("port-forward", "--address=127.0.0.1", "--pod-running-timeout=1s", pod, ":"+port)
	cmd := exec.CommandContext(r.t.Context(), argv[0], argv[1:]...)
	output, err := cmd.StdoutPipe()
	if err := errors.Join(err, cmd.Start()); err != nil {
		return nil, err
	}
	stop := sync.OnceFunc(func() { _ = errors.Join(cmd.Process.Kill(), cmd.Wait()) })
	defer context.AfterFunc(ctx, stop)()
	var local string
	var conn net.Conn
	ca, err := os.ReadFile(r.config("ca.pem"))
	if err == nil {
		_, err = fmt.Fscanf(bufio.NewReader(output), "Forwarding from %s", &local)
	}
	if err == nil {
		config := &tls.Config{ServerName: host, RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		config.RootCAs.AppendCertsFromPEM(ca)
		conn, err = (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", local)
	}
	if err != nil {
		stop()
		return nil, &net.OpError{Op: "dial", Err: errors.Join(io.EOF, err)} // the client retries such errors
	}
	return forwardedConn{conn, stop}, nil
}

func (r *release) kafkaClient(opts ...kgo.Opt) *kgo.Client {
	secret, err := os.ReadFile(r.config("admin.secret"))
	check(r.t, err)
	var seeds []string
	for i := range 3 {
		seeds = append(seeds, fmt.Sprintf("%s.felix.%s.svc:9092", podName(i), r.namespace))
	}
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(seeds...), kgo.Dialer(r.dial), kgo.MetadataMinAge(time.Second),
		kgo.AlwaysRetryEOF(), // a tunnel may close during the first request of a connection
		kgo.SASL(scram.Auth{User: "admin", Pass: strings.TrimSpace(string(secret))}.AsSha512Mechanism()))...)
	check(r.t, err)
	r.t.Cleanup(cl.Close)
	return cl
}

// load is an idempotent Kafka producer that writes a numbered record to each partition in turn.
type load struct {
	r       *release
	stop    func()
	rounds  atomic.Int64          // acknowledged in all partitions
	failure atomic.Pointer[error] // why the producer gave up
}

func (r *release) startLoad() *load {
	cl := r.kafkaClient(kgo.DefaultProduceTopic(loadTopic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.UnknownTopicRetries(-1), kgo.WithLogger(r.clientLog()))
	check(r.t, retry(r.t.Context(), time.Minute, func() error {
		_, err := kadm.NewClient(cl).CreateTopic(r.t.Context(), loadPartitions, 3, nil, loadTopic)
		if errors.Is(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return err
	}))
	l := &load{r: r}
	running, cancel := context.WithCancel(r.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for harness.Sleep(running, 100*time.Millisecond) == nil {
			var records []*kgo.Record
			for p := range int32(loadPartitions) {
				records = append(records, &kgo.Record{Partition: p, Value: strconv.AppendInt(nil, l.rounds.Load(), 10)})
			}
			if err := cl.ProduceSync(r.t.Context(), records...).FirstErr(); err != nil {
				l.failure.Store(&err)
				return
			}
			l.rounds.Add(1)
		}
	})
	l.stop = func() {
		cancel()
		wg.Wait()
	}
	l.awaitWrites()
	return l
}

// clientLog returns a logger whose last lines are shown if the test fails.
func (r *release) clientLog() kgo.Logger {
	file, err := os.CreateTemp(r.dir, "client")
	check(r.t, err)
	r.t.Cleanup(func() {
		check(r.t, file.Close())
		if r.t.Failed() {
			out, err := command(context.WithoutCancel(r.t.Context()), "tail", "-n", "100", file.Name())
			r.t.Logf("the producer's log: %v\n%s", err, out)
		}
	})
	return kgo.BasicLogger(file, kgo.LogLevelInfo, func() string { return time.Now().UTC().Format("15:04:05.000 ") })
}

// checkProducer ends the test if the producer has given up.
func (l *load) checkProducer() {
	l.r.t.Helper()
	if err := l.failure.Load(); err != nil {
		l.r.t.Fatalf("the producer gave up: %v", *err)
	}
}

// awaitWrites requires every partition to acknowledge new records.
func (l *load) awaitWrites() {
	l.r.t.Helper()
	goal := l.rounds.Load() + 2
	check(l.r.t, retry(l.r.t.Context(), time.Minute, func() error {
		l.checkProducer()
		if l.rounds.Load() < goal {
			return errors.New("writes have stopped")
		}
		return nil
	}))
}

// verify stops the producer, and requires each of its records to be stored once and in order.
func (l *load) verify() {
	t := l.r.t
	t.Helper()
	l.awaitWrites()
	l.stop()
	l.checkProducer()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cl := l.r.kafkaClient(kgo.ConsumeTopics(loadTopic))
	var next [loadPartitions]int64
	total := loadPartitions * l.rounds.Load()
	for read := int64(0); read < total; {
		if ctx.Err() != nil {
			t.Fatalf("read %v records by partition, want %d each", next, l.rounds.Load())
		}
		for _, r := range cl.PollFetches(ctx).Records() {
			if want := strconv.FormatInt(next[r.Partition], 10); string(r.Value) != want {
				t.Fatalf("partition %d, offset %d: got record %s, want %s", r.Partition, r.Offset, r.Value, want)
			}
			next[r.Partition]++
			read++
		}
	}
	t.Logf("all %d acknowledged records were read once", total)
}
