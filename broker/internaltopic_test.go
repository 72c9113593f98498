package broker

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// internalShard creates the internal groups topic and opens one of its shards.
func internalShard(t *testing.T, f *fixture) *Shard {
	t.Helper()
	n := metadata.GroupsTopic()
	topic := &metadata.Topic{
		ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, Durable: true, Internal: true,
		Consistency: metadata.ConsistencyLeader, Overrides: n.Overrides,
	}
	for range n.Partitions {
		topic.Partitions = append(topic.Partitions, metadata.Partition{Leader: self, Replicas: []ids.BrokerID{self}})
	}
	f.meta.update(func(b *metadata.Builder) {
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	})
	return openInternal(t, f)
}

func openInternal(t *testing.T, f *fixture) *Shard {
	t.Helper()
	s, err := f.b.Shard(f.meta.Image().TopicByID(metadata.GroupsTopicID), 3)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func internalBatch(t *testing.T, key string, values ...string) []byte {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	for _, v := range values {
		b.Append(1, []byte(key), []byte(v))
	}
	out, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// appendInternal appends a batch directly through the shard's Term, bypassing validation and the publish queue.
func appendInternal(s *Shard, batch []byte) (next ids.Offset, err error) {
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return 0, err
	}
	res, err := s.Term().Append(log.AppendInput{Batch: batch, Origin: log.OriginCoordinator, Header: h})
	return res.Next, err
}

// scanValues returns the values of all records that Scan yields.
func scanValues(t *testing.T, s *Shard) []string {
	t.Helper()
	var out []string
	err := s.Term().Scan(t.Context(), func(batch []byte) error {
		h, err := recordbatch.ParseHeader(batch)
		if err != nil {
			return err
		}
		it := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
		for it.Next() {
			out = append(out, string(it.Record.Value))
		}
		return it.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestInternalShard(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	s := internalShard(t, f)
	for i, want := range []ids.Offset{2, 3} {
		batch := internalBatch(t, "k", [][]string{{"a", "b"}, {"c"}}[i]...)
		next, err := appendInternal(s, batch)
		if err != nil || next != want {
			t.Fatalf("append: next %d, %v; want %d", next, err, want)
		}
		s.Commit(false)
	}
	if got := scanValues(t, s); len(got) != 3 || got[0] != "a" || got[2] != "c" {
		t.Errorf("scanned %q", got)
	}
	if hw := s.Bounds().HighWatermark; hw != 3 {
		t.Errorf("high watermark %d", hw)
	}
	// Clients cannot write to an internal shard.
	if _, err := s.Append(AppendInput{Records: internalBatch(t, "k", "x")}); errcode.Of(err) != errcode.InvalidTopic {
		t.Errorf("a client's append: %v", err)
	}
}

func TestScanStopsOnErrorOrCancellation(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	s := internalShard(t, f)
	if got := scanValues(t, s); got != nil {
		t.Errorf("scanned %q from an empty shard", got)
	}
	for range 3 {
		if _, err := appendInternal(s, internalBatch(t, "k", "v")); err != nil {
			t.Fatal(err)
		}
	}
	stop := errors.New("enough")
	calls := 0
	if err := s.Term().Scan(t.Context(), func([]byte) error { calls++; return stop }); !errors.Is(err, stop) || calls != 1 {
		t.Errorf("after %d calls: %v", calls, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.Term().Scan(ctx, func([]byte) error { return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("with a cancelled context: %v", err)
	}
}

// A coordinator's batch may exceed the segment size and must still survive a crash.
func TestInternalBatchLargerThanSegment(t *testing.T) {
	testutil.SlowWithRace(t)
	f := newFixture(t, log.SyncOnCommit)
	if err := f.fs.SyncDir("."); err != nil { // the broker does not sync the data directory's parent
		t.Fatal(err)
	}
	s := internalShard(t, f)
	large := string(make([]byte, 33<<20))
	for _, v := range []string{"before", large, "after"} {
		next, err := appendInternal(s, internalBatch(t, "k", v))
		if err != nil {
			t.Fatal(err)
		}
		s.Commit(true)
		// Rolling a segment starts a background sync, which can advance the high watermark after Commit has returned.
		if err := s.block(t.Context(), s.Wait, &Waiter{Until: next}, ErrQuorumTimeout); err != nil {
			t.Fatalf("not committed: %v, %+v", err, s.Bounds())
		}
	}
	f.open(t, f.fs.CrashImage(rand.New(rand.NewPCG(1, 1))), log.SyncOnCommit)
	got := scanValues(t, openInternal(t, f))
	if len(got) != 3 || got[0] != "before" || len(got[1]) != len(large) || got[2] != "after" {
		t.Errorf("%d records after a crash", len(got))
	}
}
