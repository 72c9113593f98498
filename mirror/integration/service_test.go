package integration

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testcert"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

const (
	mirrorPath   = "/v1/mirrors/m"
	sourceSecret = "a-long-enough-secret"
)

// mirrorTarget is a cluster with the mirror "m".
type mirrorTarget struct {
	t     *testing.T
	nodes []*servertest.Server
}

func startTarget(t *testing.T, nodes int, options ...servertest.Option) *mirrorTarget {
	return &mirrorTarget{t, testcluster.Start(t, nodes, options...).Nodes}
}

func (m *mirrorTarget) call(method, path string, body any) []byte {
	m.t.Helper()
	return m.nodes[0].CallAPI(method, path, body)
}

func (m *mirrorTarget) create(addr string, settings apitypes.MirrorSettings) *mirrorTarget {
	m.t.Helper()
	settings.Addresses = new(strings.Split(addr, ","))
	m.call(http.MethodPost, "/v1/mirrors", apitypes.MirrorRequest{Name: "m", MirrorSettings: settings})
	return m
}

func (m *mirrorTarget) describe() (out apitypes.Mirror) {
	testutil.Must(m.t, json.Unmarshal(m.call(http.MethodGet, mirrorPath, nil), &out))
	return out
}

// await returns the state of a topic once it is accepted.
func (m *mirrorTarget) await(topic string, accept func(apitypes.MirroredTopic) bool) apitypes.MirroredTopic {
	m.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(250 * time.Millisecond) {
		state := m.describe()
		for _, t := range state.Topics {
			if t.Topic == topic && accept(t) {
				return t
			}
		}
		if time.Now().After(deadline) {
			text, _ := json.Marshal(state)
			m.t.Fatalf("%s is not in the expected state: %s", topic, text)
		}
	}
}

// awaitEnd waits until partition 0 has been copied up to end.
func (m *mirrorTarget) awaitEnd(topic string, end int64) apitypes.MirroredTopic {
	m.t.Helper()
	return m.await(topic, func(t apitypes.MirroredTopic) bool {
		p := t.Partitions[0]
		return t.State == apitypes.Mirroring && t.Error == "" && p.SourceEnd != nil && *p.SourceEnd == end && *p.End == end
	})
}

func (m *mirrorTarget) awaitError(topic, state, text string) {
	m.t.Helper()
	m.await(topic, func(t apitypes.MirroredTopic) bool { return t.State == state && strings.Contains(t.Error, text) })
}

func (m *mirrorTarget) kafka(opts ...kgo.Opt) *kgo.Client {
	var addrs []string
	for _, n := range m.nodes {
		addrs = append(addrs, n.Addrs().Kafka)
	}
	return testcluster.DialKafka(m.t, addrs, opts...)
}

// read returns the committed records of partition 0 as OFFSET=VALUE, until none has arrived for two seconds.
func (m *mirrorTarget) read(topic string) (records []string) {
	c := m.kafka(kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	defer c.Close()
	for before := -1; before < len(records); {
		before = len(records)
		ctx, cancel := context.WithTimeout(m.t.Context(), 2*time.Second)
		c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { records = append(records, fmt.Sprintf("%d=%s", r.Offset, r.Value)) })
		cancel()
	}
	return records
}

func (m *mirrorTarget) expect(topic string, want ...string) {
	m.t.Helper()
	if got := m.read(topic); !slices.Equal(got, want) {
		starts, err := kadm.NewClient(m.kafka()).ListStartOffsets(m.t.Context(), topic)
		m.t.Errorf("%s has %.20q, want %.20q; it starts at %+v, %v", topic, got, want, starts, err)
	}
}

func (m *mirrorTarget) awaitStart(topic string, want int64) {
	m.t.Helper()
	admin := kadm.NewClient(m.kafka())
	testutil.Eventually(m.t, "the log start offset follows", func() bool {
		starts, _ := admin.ListStartOffsets(m.t.Context(), topic)
		return starts[topic][0].Offset == want
	})
}

func (m *mirrorTarget) native() *client.Client {
	c, err := client.Connect(memnet.Context(m.t), m.nodes[0].ClientConfig())
	testutil.Must(m.t, err)
	m.t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestMirrorKeepsOffsetsForEveryKindOfReader(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const base = 5<<32 + 100
		source, ctx := mirrortest.StartSource(t, "shop.orders"), t.Context()
		source.Edit("shop.orders", func(s *mirrortest.Topic) {
			s.Epoch, s.Start, s.End = 50, base+1, base // the start is inside the first batch
			s.Append(recordbatch.BuilderOptions{Codec: recordbatch.CodecGzip}, "deleted", "a")
			s.End += 3 << 30 // compacted
			s.AppendInTransaction(1, "aborted")
			s.AppendInTransaction(2, "b")
			s.AppendControl(1, mirrortest.AbortMarker)
			s.AppendControl(2, mirrortest.UnknownControl)
			s.AppendControl(2, mirrortest.CommitMarker)
			s.AppendInTransaction(1, "open")
		})
		const next = base + 2 + 3<<30
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		if state := m.awaitEnd("shop.orders", next+6); state.MissedOffsets != 0 || state.FirstCopyPercent != nil {
			t.Errorf("got %+v", state)
		}
		m.awaitStart("shop.orders", base+1)
		want := []string{fmt.Sprint(base+1, "=a"), fmt.Sprint(next+1, "=b")}
		m.expect("shop.orders", want...)

		// Neither a coordinator's check for orphans, nor retention, nor a new leader may touch the log.
		for _, n := range m.nodes {
			n.Kill()
			time.Sleep(20 * time.Second)
			n.Restart()
		}
		source.Edit("shop.orders", func(s *mirrortest.Topic) { s.AppendControl(1, mirrortest.CommitMarker) })
		m.awaitEnd("shop.orders", next+7)
		want = append(want, fmt.Sprint(next+5, "=open"))
		m.expect("shop.orders", want...)

		native, stream := m.native(), client.Stream{Name: "shop.orders"}
		sub, err := native.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
		testutil.Must(t, err)
		defer sub.Close()
		queue := native.Queue(stream, "workers")
		_, err = queue.Seek(ctx, 0, client.Earliest())
		testutil.Must(t, err)
		for _, record := range want {
			event, err := sub.Next(ctx)
			testutil.Must(t, err)
			jobs, err := queue.Poll(ctx, 0, client.PollOptions{MaxJobs: 1, Wait: 5 * time.Second})
			testutil.Must(t, err)
			if len(jobs) != 1 || fmt.Sprintf("%d=%s", event.Offset, event.Value) != record || jobs[0].Offset != event.Offset {
				t.Fatalf("got event %+v and jobs %+v, want %s", event, jobs, record)
			}
		}

		// A client that has read from the source must not rewind.
		var ask kadm.OffsetForLeaderEpochRequest
		ask.Add("shop.orders", 0, 50)
		epochs, err := kadm.NewClient(m.kafka()).OffsetForLeaderEpoch(ctx, ask)
		if got := epochs["shop.orders"][0]; err != nil || got.LeaderEpoch != 50 || got.EndOffset != next+7 {
			t.Errorf("the source's epoch ends at %+v, %v", got, err)
		}
	})
}

func TestMirroredTopicRejectsLocalChanges(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, ctx := mirrortest.StartSource(t, "orders", "taken"), t.Context()
		source.Write("orders", "a")
		m := startTarget(t, 1)
		m.nodes[0].CreateStream("taken", 1)
		m.create(source.Addr, apitypes.MirrorSettings{}).awaitEnd("orders", 1)
		if state := m.describe(); len(state.Topics) != 1 || len(state.Skipped) != 1 || state.Skipped[0].Topic != "taken" {
			t.Errorf("an existing topic must be skipped: %+v", state)
		}
		rejected := func(name string, err error) {
			t.Helper()
			if !errors.Is(err, kerr.PolicyViolation) && !strings.Contains(fmt.Sprint(err), "read-only") {
				t.Errorf("%s: got %v", name, err)
			}
		}
		rejected("produce", m.kafka().ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr())

		// The coordinator sends a marker to the partition, and must be able to end the transaction.
		producer := m.kafka(kgo.TransactionalID("t"))
		testutil.Must(t, producer.BeginTransaction())
		rejected("transaction", producer.ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr())
		testutil.Must(t, producer.EndTransaction(ctx, kgo.TryAbort))
		testutil.Must(t, producer.BeginTransaction())
		testutil.Must(t, producer.ProduceSync(ctx, &kgo.Record{Topic: "taken"}).FirstErr())
		testutil.Must(t, producer.EndTransaction(ctx, kgo.TryCommit))

		_, err := m.native().PublishIf(ctx, client.Stream{Name: "orders"}, 1, nil, []byte("x"))
		rejected("native publish", err)
		admin := kadm.NewClient(m.kafka())
		deleted, err := admin.DeleteRecords(ctx, kadm.Offsets{"orders": {0: {Topic: "orders", At: 1}}})
		rejected("delete records", errors.Join(err, deleted.Error()))
		grown, err := admin.CreatePartitions(ctx, 1, "orders")
		rejected("add partitions", errors.Join(err, grown.Error()))
		alter := func(name string) error {
			res, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: name, Value: new("2")}}, "orders")
			testutil.Must(t, err)
			return res[0].Err
		}
		rejected("copied config", alter("retention.ms"))
		testutil.Must(t, alter("min.insync.replicas"))

		source.Write("orders", "b")
		m.awaitEnd("orders", 2)
		m.expect("orders", "0=a", "1=b")
	})
}

func TestMirroredTopicsFailByNameAndKeepTheirRecords(t *testing.T) {
	testutil.SlowWithRace(t)
	// A source without topic IDs reveals a recreated topic only by its records.
	for version, recreated := range map[int16]string{13: "created again", 10: "truncated"} {
		memnet.Run(t, fmt.Sprint("fetch v", version), func(t *testing.T) {
			reasons := map[string]string{
				"regrown": "truncated and written again", "truncated": "it was truncated", "one-short": "it was truncated",
				"recreated": recreated, "deleted": "deleted on the source", "v1": "format v0 or v1",
				"compacted": "delete.retention.ms", "healthy": "", "idle": "",
			}
			var names []string
			for name := range reasons {
				names = append(names, name)
			}
			source := startLastingSource(t, names...)
			source.FetchVersion = version
			for _, name := range names {
				source.Write(name, "a", "b", "c")
			}
			for _, name := range []string{"compacted", "idle"} {
				source.Topics[name].Configs = map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "20000"}
			}
			m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
			for _, name := range names {
				m.awaitEnd(name, 3)
			}
			m.call(http.MethodPost, mirrorPath+"/pause", nil)
			time.Sleep(30 * time.Second)
			source.Edit("regrown", func(s *mirrortest.Topic) { s.Truncate(1) })
			source.Write("regrown", "x", "y", "z")
			source.Edit("truncated", func(s *mirrortest.Topic) { s.Truncate(1) })
			source.Edit("one-short", func(s *mirrortest.Topic) { s.Truncate(2) })
			source.Edit("recreated", func(s *mirrortest.Topic) { *s = mirrortest.Topic{ID: ids.NewTopicID()} })
			source.Edit("deleted", func(*mirrortest.Topic) { delete(source.Topics, "deleted") })
			source.Edit("v1", func(s *mirrortest.Topic) {
				s.Append(recordbatch.BuilderOptions{}, "old")
				s.Batches[3][16], s.Batches[3][17] = 1, ^s.Batches[3][17]
			})
			source.Edit("compacted", func(s *mirrortest.Topic) { s.End++ }) // a tombstone that has been removed
			source.Write("compacted", "d")
			source.Write("healthy", "d")
			m.nodes[0].Restart()
			m.expect("healthy", "0=a", "1=b", "2=c")
			m.call(http.MethodPost, mirrorPath+"/resume", nil)

			m.awaitEnd("idle", 3) // it has missed nothing, however long the pause was
			source.Write("idle", "d")
			for name, reason := range reasons {
				if reason == "" {
					m.awaitEnd(name, 4)
					continue
				}
				m.awaitError(name, apitypes.MirrorFailed, "partition 0 at offset 3: ")
				m.awaitError(name, apitypes.MirrorFailed, reason)
				m.expect(name, "0=a", "1=b", "2=c")
			}

			_, err := kadm.NewClient(m.kafka()).DeleteTopic(t.Context(), "regrown")
			testutil.Must(t, err)
			m.awaitEnd("regrown", 4)
			m.expect("regrown", "0=a", "1=x", "2=y", "3=z")

			source.Stop()
			source.ClusterID = "another"
			source.Write("healthy", "foreign")
			source.Start()
			m.awaitError("healthy", apitypes.MirrorFailed, "another cluster")
			m.expect("healthy", "0=a", "1=b", "2=c", "3=d")
		})
	}
}

func TestMirrorComparesTheLastBatchAfterEveryChangeOfTheSource(t *testing.T) {
	for name, change := range map[string]func(s *mirrortest.Source, rewrite func(*mirrortest.Topic)){
		"leader epoch": func(s *mirrortest.Source, rewrite func(*mirrortest.Topic)) {
			s.Edit("orders", func(t *mirrortest.Topic) { t.Epoch++; rewrite(t) })
		},
		"connection": func(s *mirrortest.Source, rewrite func(*mirrortest.Topic)) {
			s.Stop()
			s.Edit("orders", rewrite)
			s.Start()
		},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			source := mirrortest.StartSource(t, "orders")
			source.Write("orders", "a", "b")
			m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
			m.awaitEnd("orders", 2)
			change(source, func(s *mirrortest.Topic) { s.Append(recordbatch.BuilderOptions{}, "c") })
			m.awaitEnd("orders", 3)
			change(source, func(s *mirrortest.Topic) {
				s.Truncate(2)
				s.Append(recordbatch.BuilderOptions{}, "x")
				s.Append(recordbatch.BuilderOptions{}, "y")
			})
			m.awaitError("orders", apitypes.MirrorFailed, "truncated and written again")
			m.expect("orders", "0=a", "1=b", "2=c")
		})
	}
}

func TestMirrorCountsWhatTheSourceDeletedWhileItWasDown(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "orders")
		source.Write("orders", "a", "b")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 2)
		source.Edit("orders", func(s *mirrortest.Topic) { s.Start = 1 })
		m.awaitStart("orders", 1)
		source.Edit("orders", func(s *mirrortest.Topic) { s.AppendInTransaction(1, "ended unseen") })
		m.awaitEnd("orders", 3)

		source.Stop()
		time.Sleep(time.Minute)
		m.awaitError("orders", apitypes.Mirroring, "cannot connect")
		if state := m.describe(); state.Error == "" || state.Topics[0].LagMillis < 60_000 {
			t.Errorf("got %+v", state)
		}
		source.Edit("orders", func(s *mirrortest.Topic) { s.Start, s.End = 10, 10 })
		source.Write("orders", "c")
		source.Start()
		if state := m.awaitEnd("orders", 11); state.MissedOffsets != 7 {
			t.Errorf("missed %d offsets, want 7", state.MissedOffsets)
		}
		m.awaitStart("orders", 10)
		m.expect("orders", "10=c")
	})
}

func TestMirrorStoresNothingOfACorruptResponse(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "orders")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		var want []string
		flip := func(position int) func([]byte) []byte {
			return func(frame []byte) []byte {
				batches := source.Topics["orders"].Batches
				if at := bytes.Index(frame, batches[len(batches)-1]); at >= 0 {
					frame[at+position] ^= 2
				}
				return frame
			}
		}
		for i, tamper := range []func([]byte) []byte{
			flip(3), flip(16), flip(recordbatch.HeaderSize + 5), // the base offset, the format version and a record
			func(frame []byte) []byte { return binary.BigEndian.AppendUint32(nil, 1<<31-1) },
			func(frame []byte) []byte { return append(frame[:12], bytes.Repeat([]byte{0xff}, len(frame)-12)...) },
		} {
			m.awaitEnd("orders", int64(i))
			source.Edit("orders", func(s *mirrortest.Topic) {
				source.Tamper = tamper
				s.Append(recordbatch.BuilderOptions{}, "value")
			})
			m.await("orders", func(s apitypes.MirroredTopic) bool { return s.Error != "" })
			time.Sleep(15 * time.Second)
			m.expect("orders", want...)
			source.Edit("orders", func(*mirrortest.Topic) { source.Tamper = nil })
			want = append(want, fmt.Sprint(i, "=value"))
		}
		m.awaitEnd("orders", int64(len(want)))
		m.expect("orders", want...)
	})
}

func TestMirrorKeepsItsRateAndServesCaughtUpPartitionsFirst(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		const rate, batchBytes, batches = 100_000, 10_000, 300
		source := mirrortest.StartSource(t, "history", "large", "live")
		source.Write("history", slices.Repeat([]string{strings.Repeat("x", batchBytes)}, batches)...)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{BytesPerSecond: new(int64(rate))})
		start := time.Now()
		m.await("history", func(s apitypes.MirroredTopic) bool {
			return s.FirstCopyPercent != nil && *s.FirstCopyPercent > 10
		})
		for i := range int64(5) {
			written := time.Now()
			source.Write("live", "a")
			if m.awaitEnd("live", i+1); time.Since(written) > time.Second {
				t.Errorf("a caught-up partition waited %v", time.Since(written))
			}
		}
		source.Write("large", strings.Repeat("x", rate/2)) // larger than a request
		if m.awaitEnd("large", 1); time.Since(start) > 15*time.Second {
			t.Error("a large batch waited for the first copy of another topic")
		}
		m.awaitEnd("history", batches)
		if got := (batches*batchBytes + rate/2) / time.Since(start).Seconds(); got < 0.9*rate || got > 1.1*rate {
			t.Errorf("copied %.0f bytes per second, want %d", got, rate)
		}
	})
}

func TestMirrorCopiesAnotherFelixClusterWhileItsLeadersMove(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		ca, dir, ctx := testcert.NewCA(), t.TempDir(), t.Context()
		cert, key, err := ca.Server().WriteFiles(dir, "server")
		testutil.Must(t, errors.Join(err, os.WriteFile(filepath.Join(dir, "secret"), []byte(sourceSecret), 0o600)))
		source := servertest.StartCluster(t, 3, servertest.WithSetting("admin.secret_file", filepath.Join(dir, "secret")),
			servertest.WithSetting("FELIX_TLS_CERT", cert), servertest.WithSetting("FELIX_TLS_KEY", key),
			servertest.WithSetting("kafka.listeners", "SASL_SSL://127.0.0.1:0"))
		var addrs []string
		for _, n := range source.Nodes {
			addr := strings.TrimPrefix(n.Addrs().KafkaListeners, "SASL_SSL://")
			n.Configure(servertest.WithSetting("kafka.listeners", "SASL_SSL://"+addr))
			addrs = append(addrs, addr)
		}
		producer := testcluster.DialKafka(t, addrs, kgo.Dialer(tlsDialer(t, ca)),
			kgo.SASL(scram.Auth{User: "admin", Pass: sourceSecret}.AsSha256Mechanism()))
		testutil.Eventually(t, "the topic exists", func() bool {
			_, err := kadm.NewClient(producer).CreateTopic(ctx, 3, 3, nil, "orders")
			return err == nil || errors.Is(err, kerr.TopicAlreadyExists)
		})
		core, logs := observer.New(zap.DebugLevel)
		m := startTarget(t, 1, servertest.WithLogger(zap.New(core))).create(addrs[0], apitypes.MirrorSettings{
			TLS: new(true), CA: new(string(ca.CertPEM)),
			Mechanism: new("SCRAM-SHA-256"), User: new("admin"), Password: new(sourceSecret),
		})

		var want []string
		var producing sync.WaitGroup
		stop := make(chan struct{})
		producing.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					return
				case <-time.After(200 * time.Millisecond):
				}
				r, err := producer.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, i)}).First()
				if err != nil {
					t.Error(err)
					return
				}
				want = append(want, fmt.Sprint(r.Offset, "=", i))
			}
		})
		for _, n := range source.Nodes {
			n.Restart()
			time.Sleep(5 * time.Second)
			n.Kill()
			time.Sleep(15 * time.Second)
			n.Restart()
			time.Sleep(5 * time.Second)
		}
		close(stop)
		producing.Wait()
		m.awaitEnd("orders", int64(len(want)))
		m.expect("orders", want...)

		output := fmt.Sprintf("%s %s", m.call(http.MethodGet, mirrorPath, nil), m.call(http.MethodGet, "/v1/mirrors", nil))
		for _, entry := range logs.All() {
			output += fmt.Sprint(entry.Message, entry.ContextMap())
		}
		if strings.Contains(output, sourceSecret) || !strings.Contains(output, "createMirror") {
			t.Errorf("the output must have the audit record, and no secret: %s", output)
		}
	})
}

func tlsDialer(t *testing.T, ca *testcert.Cert) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := memnet.Of(t).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, &tls.Config{RootCAs: ca.Pool(), ServerName: "localhost"}), nil
	}
}

func TestDeletedCopyIsCopiedAgainFromItsStart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "orders")
		source.Write("orders", "a")
		want := []string{"0=a"}
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		for i := range 3 {
			m.awaitEnd("orders", int64(len(want)))
			_, err := kadm.NewClient(m.kafka()).DeleteTopic(t.Context(), "orders")
			testutil.Must(t, err)
			time.Sleep(2 * time.Second)
			m.awaitEnd("orders", int64(len(want)))
			time.Sleep(2 * time.Second)
			source.Write("orders", "b")
			want = append(want, fmt.Sprint(i+1, "=b"))
			m.awaitEnd("orders", int64(len(want)))
			m.expect("orders", want...)
			source.Edit("orders", func(*mirrortest.Topic) {
				if source.RepeatedPartition { // Kafka would respond only once, for either offset
					t.Error("a fetch had the partition twice")
				}
			})
		}
	})
}

func TestCompactedCopyThatKeepsUpSurvivesNewLeaders(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "state")
		source.Topics["state"].Configs = map[string]string{"cleanup.policy": "compact", "delete.retention.ms": "0"}
		source.Write("state", "a")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		for i := range int64(3) {
			m.awaitEnd("state", 2*i+1)
			source.Write("state", "b")
			m.awaitEnd("state", 2*i+2)
			m.nodes[0].Stop()
			source.Write("state", "c")
			m.nodes[0].Restart()
		}
		m.awaitEnd("state", 7)
	})
}

func TestOversizedBatchDelaysOnlyItsOwnTopic(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "huge", "fine")
		source.Write("huge", "a")
		source.Tamper = func(frame []byte) []byte {
			if bytes.Contains(frame, []byte("enormous")) {
				return binary.BigEndian.AppendUint32(nil, 1<<31-1)
			}
			return frame
		}
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("huge", 1)
		source.Write("huge", "enormous")
		source.Write("fine", "a")
		m.awaitError("huge", apitypes.Mirroring, "memory_budget_bytes")
		m.awaitEnd("fine", 1)
	})
}
