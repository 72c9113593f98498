package queue

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func FuzzApply(f *testing.F) {
	for t, size := range []int{0, 12, 5, 14, 1, 19, 24, 17, 4, 5, 24, 0, 1, 4} {
		f.Add([]byte{byte(t), 0, 0, 0, 0, 0, 0, 0, 0, 'g'}, make([]byte, size))
	}
	f.Add([]byte{2, 0, 0, 0, 0, 0, 0, 0, 64, 'g'}, []byte{0, 0, 0, 0, 0, 0, 0, 5, 2, 1, 0, 5, 0, 0, 0, 1})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		m := newReplayMachine()
		if m.Apply(nil, &projection.Record{Key: key, Value: value}) == nil {
			if kind := recordType(key[0]); kind < cursorRecord || kind >= firstUnknownRecord {
				t.Errorf("accepted unknown type %d", kind)
			}
			if err := m.Apply(nil, &projection.Record{Key: key}); err != nil {
				t.Errorf("tombstone: %v", err)
			}
		}
		if m.Stop(nil, nil); m.s.opts.Memory.Used() != 0 {
			t.Errorf("leaked %d bytes", m.s.opts.Memory.Used())
		}
	})
}

func newReplayMachine() *machine {
	s := New(Options{Host: projectiontest.NewHost(1, true, nil)})
	return &machine{s: s, topic: new(metadata.Topic), groups: map[string]*group{}}
}

// writeEveryRecord creates a group with state of every type. The values are distinct, but not consistent.
func writeEveryRecord(h *harness, m *machine) *group {
	g, err := m.ensureGroup("group", "user")
	h.ok(err)
	g.putCursor(300)
	g.setPartitions(11)
	g.putRemovals(removals{count: 12, lastMs: 13, end: 14})
	for i, reason := range []Reason{Rejected, AttemptsExhausted, InvalidDeliveryTime, Undeliverable, SkippedBySeek} {
		g.putDeadLetter(DeadLetter{Offset: ids.Offset(40 + i), UnixMs: 15, Attempts: 16, Reason: reason, Copied: i > 2})
	}
	target := &metadata.Topic{ID: ids.TopicID{17, 15: 18}}
	g.dead.target = encodeTarget(metadata.DeadLetterTarget{Topic: target, CopyRecord: true})
	g.put(copyTargetRecord, 0, []byte(g.dead.target))

	stored := storedJob{attempts: 21, maxAttempts: 22, redriven: true, refunds: 19}
	w := waitingJob{dueMs: 23, delaySeconds: 24, storedJob: stored}
	g.waiting.set(25, w)
	g.putWaiting(25, &w)

	g.ensureJob(65).storedJob, g.ensureJob(66).storedJob = stored, stored
	j := g.ensureJob(70)
	j.attempts = 26
	g.setState(j, claimed)
	g.setTimer(j, 27*time.Second)
	keys := g.keys.ensureBlock(64)
	keys.pending, keys.active, keys.redriven, keys.added = 0x300, 0x40, 0x200, true
	g.keys.setHashes(keys, 0x340, []keyHash{28, 29, hashKey([]byte("key"))})
	m.storeClaims()

	g.markLocal()
	_, err = g.cancel(301)
	h.ok(err)
	return g
}

func storedState(g *group) []any {
	jobs := map[ids.Offset]storedJob{}
	for offset, j := range g.jobs {
		jobs[offset] = j.storedJob
	}
	w, _ := g.waiting.get(25)
	return []any{
		g.user, g.next, g.epoch, g.partitions, g.removed, g.dead.Values(), g.dead.target, w, jobs,
		g.keys.blocks.Values(), g.local, g.cancelled.Keys(), g.cancelled.Values(),
	}
}

func TestRecordFormats(t *testing.T) {
	runV2(t, Options{}, 0, func(ctx context.Context, h *harness) {
		h.epochEnds = map[ids.LeaderEpoch]ids.Offset{0: 1, 1: 2, 2: 3}
		for range 5 {
			h.stream.Lead() // for the epoch of the cursor
		}
		var want []any
		written := map[string][]byte{}
		h.ok(h.commit(ctx, func(live *machine) error {
			m := newReplayMachine()
			m.s.opts.Image, m.stream, m.tx, m.topic.Mirror = h.opts.Image, h, live.tx, new(metadata.MirroredTopic)
			want = storedState(writeEveryRecord(h, m))
			for r := range m.tx.PendingFrom(0) {
				written[string(r.Key)] = bytes.Clone(r.Value)
			}
			for key := range written {
				m.tx.Put([]byte(key), nil) // the harness compares the log with the live machine
			}
			return nil
		}))

		m, pinned := newReplayMachine(), map[byte]bool{}
		for key, value := range written {
			var r projection.Record
			name := fmt.Sprintf("type-%02d-offset-%d", key[0], decodeInt64([]byte(key[1:])))
			r.Key, r.Value = testutil.RecordFixture(h.t, name, []byte(key), value)
			h.ok(m.Apply(nil, &r))
			pinned[key[0]] = true
		}
		g := m.groups["group"]
		testutil.ExpectDecoded(h.t, want, storedState(g), nil)
		h.equal(g.claims.timesLeft(), "map[70:27s]")
		for kind := range byte(255) {
			if m.Apply(nil, &projection.Record{Key: []byte{kind, keyPrefixBytes: 'g'}}) == nil && !pinned[kind] {
				h.t.Errorf("type %d has no fixture", kind)
			}
		}
	})
}

func TestLaterFormatIsNotDamage(t *testing.T) {
	for _, r := range []*projection.Record{
		{Key: []byte{99}},
		{Key: []byte{byte(deadLetterRecord), keyPrefixBytes: 'g'}, Value: []byte{12: byte(numReasons), 0}},
	} {
		testutil.ExpectNewerFormat(t, newReplayMachine().Apply(nil, r))
	}
}
