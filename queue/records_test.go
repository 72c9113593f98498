package queue

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func FuzzApply(f *testing.F) {
	for t, size := range []int{0, 12, 5, 14, 1, 19, 24, 17, 4, 5, 24, 0, 1, 4, 17, 1, 9, 14} {
		f.Add([]byte{byte(t), 0, 0, 0, 0, 0, 0, 0, 0, 'g'}, make([]byte, size))
	}
	f.Add([]byte{2, 0, 0, 0, 0, 0, 0, 0, 64, 'g'}, []byte{0, 0, 0, 0, 0, 0, 0, 5, 2, 1, 0, 5, 0, 0, 0, 1})
	f.Add([]byte{2, 0, 0, 0, 0, 0, 0, 0, 64, 'g'}, []byte{7: 5, layoutWithNonces, 2, 1, 16: 1, 20: 3, 24: 9})
	f.Add([]byte{5, 0, 0, 0, 0, 0, 0, 0, 64, 'g'}, make([]byte, laterValueBytes[waitingRecord]))
	f.Add([]byte{8, 0, 0, 0, 0, 0, 0, 0, 0, 'g'}, make([]byte, coverageBytes))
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
	g, err := m.ensureGroup("group", "user", Coverage{})
	h.ok(err)
	g.putCursor(300)
	g.putCoverage(Coverage{Partitions: 11, Complete: true, Phase: Configured, End: 38})
	g.putRemovals(removals{count: 12, lastMs: 13, end: 14})
	for i, reason := range []Reason{Rejected, AttemptsExhausted, InvalidDeliveryTime, Undeliverable, SkippedBySeek} {
		g.putDeadLetter(DeadLetter{Offset: ids.Offset(40 + i), UnixMs: 15, Attempts: 16, Reason: reason, Copied: i > 2})
	}
	target := &metadata.Topic{ID: ids.TopicID{17, 15: 18}}
	g.copier.copiedTo = encodeTarget(metadata.DeadLetterTarget{Topic: target, CopyRecord: true})
	g.put(copyTargetRecord, 0, []byte(g.copier.copiedTo))

	stored := storedJob{attempts: 21, maxAttempts: 22, redriven: true, refunds: 19, nonce: 31}
	m.putDeletion("deleted", Deletion{UnixMs: 32, PausedUntilMs: 33, HadNoMembers: true})
	g.copier.noteReader(true)
	g.setOrder(orderStatus{orderStarting, 34})
	failure := Failure{Text: "text", Worker: "worker", Attempt: 36, UnixMs: 37}
	g.failures.set(40, failure)
	m.put(g.name, failureRecord, 40, failure.encode(nil))
	w := waitingJob{dueMs: 23, storedJob: stored}
	g.waiting.set(25, w)
	g.putWaiting(25, &w)

	g.ensureJob(65).storedJob, g.ensureJob(66).storedJob = stored, stored
	j := g.ensureJob(70)
	j.attempts, j.nonce = 26, stored.nonce
	j.setClaimTime(35 * time.Second)
	g.setState(j, claimed)
	g.setTimer(j, 27*time.Second)
	keys := g.keys.ensureBlock(64)
	keys.pending, keys.active, keys.redriven, keys.added = 0x300, 0x40, 0x200, true
	g.keys.setHashes(keys, 0x340, []keyHash{28, 29, hashKey([]byte("key"))})
	m.storeClaims()

	g.source.markLocal()
	_, err = g.cancel(301)
	h.ok(err)
	return g
}

func storedState(g *group) []any {
	jobs := map[ids.Offset][]any{}
	for offset, j := range g.jobs {
		jobs[offset] = []any{j.storedJob, j.claimMs}
	}
	w, _ := g.waiting.get(25)
	return []any{
		g.user, g.next, g.epoch, g.coverage, g.removed, g.dead.Values(), g.copier.copiedTo, w, jobs,
		g.keys.blocks.Values(), g.source.use, g.cancelled.Keys(), g.cancelled.Values(),
		len(g.m.deletions), g.m.deletions["deleted"], g.copier.hasKafkaReader, g.order, g.failures.offsets(), g.failures.byOffset.Values(),
	}
}

func TestRecordFormats(t *testing.T) {
	run(t, Options{}, 0, func(ctx context.Context, h *harness) {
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
			if kind := recordType(key[0]); kind == jobRecord || kind == waitingRecord || kind >= deletionRecord {
				name = "v3-" + name // metadata version 3 added or changed these
			}
			if recordType(key[0]) == partitionsRecord {
				name = "v4-" + name
			}
			if recordType(key[0]) == waitingRecord {
				value[11] = 24 // stored records can have any value in the ignored bytes
			}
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

func TestEarlierLayoutsAreRead(t *testing.T) {
	m := newReplayMachine()
	for _, name := range []string{"type-02-offset-64.txt", "type-05-offset-25.txt", "type-08-offset-0.txt"} {
		var r projection.Record
		_, err := fmt.Sscanf(testutil.ReadFile(t, filepath.Join(testutil.FixtureDir, name)), "%q\n%q\n", &r.Key, &r.Value)
		testutil.Must(t, err)
		testutil.Must(t, m.Apply(nil, &r))
	}
	g := m.groups["group"]
	testutil.ExpectDecoded(t, Coverage{Partitions: 11, FromOldest: true}, g.coverage, nil)
	waiting, _ := g.waiting.get(25)
	stored := storedJob{attempts: 21, maxAttempts: 22, redriven: true, refunds: 19, nonce: unknownNonce}
	testutil.ExpectDecoded(t,
		[]any{3, stored, stored, storedJob{attempts: 26, nonce: unknownNonce}, stored, int64(23)},
		[]any{len(g.jobs), g.jobs[65].storedJob, g.jobs[66].storedJob, g.jobs[70].storedJob, waiting.storedJob, waiting.dueMs}, nil)
}

func TestLaterFormatIsNotDamage(t *testing.T) {
	for _, r := range []*projection.Record{
		{Key: []byte{99}},
		{Key: []byte{byte(firstUnknownRecord)}},
		{Key: []byte{byte(deadLetterRecord), keyPrefixBytes: 'g'}, Value: []byte{12: byte(numReasons), 0}},
	} {
		testutil.ExpectNewerFormat(t, newReplayMachine().Apply(nil, r))
	}
}

// A load that accepted such a record would deliver the wrong jobs, or panic.
func TestMalformedRecordFailsTheLoad(t *testing.T) {
	key := func(t recordType, offset int64, name string) []byte {
		return append(appendInt64([]byte{byte(t)}, offset), name...)
	}
	longest := strings.Repeat("g", MaxGroupNameBytes)
	cursor, claim := make([]byte, 12), []byte{blockOffsets - 1, 0, 0, 0, 1}
	for name, c := range map[string]struct {
		key, value []byte
		valid      bool
	}{
		"cursor":                  {key(cursorRecord, 0, "g"), cursor, true},
		"unknown phase":           {key(partitionsRecord, 0, "g"), []byte{6: byte(Configured + 1), 14: 0}, false},
		"negative end":            {key(partitionsRecord, 0, "g"), []byte{7: 0x80, 14: 0}, false},
		"longest name":            {key(cursorRecord, 0, longest), cursor, true},
		"name too long":           {key(cursorRecord, 0, longest+"g"), cursor, false},
		"no name":                 {key(cursorRecord, 0, ""), cursor, false},
		"no key":                  {nil, cursor, false},
		"type 0":                  {key(0, 0, "g"), nil, false},
		"short value":             {key(cursorRecord, 0, "g"), cursor[1:], false},
		"long value":              {key(cursorRecord, 0, "g"), make([]byte, 13), false},
		"negative cursor":         {key(cursorRecord, 0, "g"), []byte{0x80, 11: 0}, false},
		"dead letter":             {key(deadLetterRecord, 0, "g"), make([]byte, 14), true},
		"failure":                 {key(failureRecord, 0, "g"), []byte{12: 1, 'w', 'x'}, true},
		"failure without a text":  {key(failureRecord, 0, "g"), []byte{12: 1, 'w'}, false},
		"short failure":           {key(failureRecord, 0, "g"), make([]byte, 12), false},
		"negative offset":         {key(deadLetterRecord, -1, "g"), make([]byte, 14), false},
		"tombstone without group": {key(deadLetterRecord, 0, "g"), nil, true},
		"claim":                   {key(claimsRecord, blockOffsets, "g"), claim, true},
		"claim inside a block":    {key(claimsRecord, 1, "g"), claim, false},
		"claim beyond its block":  {key(claimsRecord, 0, "g"), []byte{blockOffsets, 0, 0, 0, 1}, false},
		"part of a claim":         {key(claimsRecord, 0, "g"), claim[:4], false},
		"no claims":               {key(claimsRecord, 0, "g"), []byte{}, false},
	} {
		if err := newReplayMachine().Apply(nil, &projection.Record{Key: c.key, Value: c.value}); (err == nil) != c.valid {
			t.Errorf("%s: got %v, want valid=%t", name, err, c.valid)
		}
	}
}

// FORMAT.md defines a null value as the deletion of its key, whatever the type.
func TestTombstoneUndoesItsRecord(t *testing.T) {
	for kind, value := range map[recordType][]byte{
		deadLetterRecord: make([]byte, 14), userRecord: []byte("ann"), waitingRecord: {0: 0, 7: 1, 18: 1},
		removalsRecord: {7: 1, 23: 1}, copyTargetRecord: {1, 16: 1}, partitionsRecord: {3: 9}, claimsRecord: {4: 1},
		localRecord: {1}, cancellationRecord: {3: 1}, deletionRecord: {16: 1}, kafkaReaderRecord: {1}, orderRecord: {8: 1},
	} {
		m := newReplayMachine()
		apply := func(kind recordType, value []byte) string {
			key := []byte{byte(kind), keyPrefixBytes: 'g'}
			if err := m.Apply(nil, &projection.Record{Key: key, Value: value}); err != nil {
				t.Fatalf("type %d: %v", kind, err)
			}
			g := m.groups["g"]
			return fmt.Sprint(storedState(g), g.waiting.count, g.claims, m.s.opts.Memory.Used())
		}
		before := apply(cursorRecord, make([]byte, 12))
		if with, after := apply(kind, value), apply(kind, nil); with == before || after != before {
			t.Errorf("type %d: the state is %s, then %s, and after the tombstone %s", kind, before, with, after)
		}
	}
}

// A long replay must not hide its memory from the requests that other shards admit meanwhile.
func TestReplayChargesEachRecordAtOnce(t *testing.T) {
	for _, kind := range []recordType{deadLetterRecord, waitingRecord, cancellationRecord} {
		m := newReplayMachine()
		apply := func(kind recordType) (used int64) {
			r := projection.Record{Key: []byte{byte(kind), keyPrefixBytes: 'g'}, Value: make([]byte, valueBytes[kind])}
			if err := m.Apply(nil, &r); err != nil {
				t.Fatalf("type %d: %v", kind, err)
			}
			return m.s.opts.Memory.Used()
		}
		if before, after := apply(cursorRecord), apply(kind); after <= before {
			t.Errorf("a record of type %d is not charged: %d bytes are in use, as before", kind, after)
		}
	}
}

func TestDelayedJobsAreChargedAgainAfterARestart(t *testing.T) {
	run(t, Options{Memory: budget.New(1 << 20)}, 0, func(_ context.Context, h *harness) {
		h.schedule(in(time.Hour))
		h.wantPoll(upTo(1), "")
		h.info()
		charged := h.opts.Memory.Used()
		h.restart()
		h.info()
		h.equal(h.opts.Memory.Used(), charged)
	})
}

// The machine runs ahead of its log, so a record is outdated by the time it is committed.
func TestCommitOfAnEarlierChangeDoesNotUndoALaterOne(t *testing.T) {
	run(t, Options{}, 1, func(ctx context.Context, h *harness) {
		h.moveCursor(0)
		h.state.Pause()
		deleted := h.blockedCall(func() string { return fmt.Sprint(h.Delete(ctx)) })
		polled := h.blockedPoll()
		h.state.Resume()
		h.equal(results(deleted(), polled()), "[true <nil> 0/1]")
		h.wantAfter(time.Second, "0/2")
	})
}

func TestFormatOfAProvisionalLocalUse(t *testing.T) {
	m := newReplayMachine()
	key := func(kind recordType) []byte { return []byte{byte(kind), keyPrefixBytes: 'g'} }
	testutil.Must(t, m.Apply(nil, &projection.Record{Key: key(cursorRecord), Value: make([]byte, 12)}))
	var r projection.Record
	r.Key, r.Value = testutil.RecordFixture(t, "v4-local-provisional", key(localRecord), []byte{byte(usedProvisionally)})
	err := m.Apply(nil, &r)
	testutil.ExpectDecoded(t, usedProvisionally, m.groups["g"].source.use, err)
}
