package groups

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
)

// The offset is neither acknowledged nor readable before its record is committed.
func TestOffsetCommitWaitsForHighWatermark(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	log.Pause()
	done := h.commit(testKey, "", -1, 5)
	wantNoResult(t, done)
	if got := h.offsetOf(testKey, 0); got != -1 {
		t.Errorf("read %d before it was committed", got)
	}
	log.Commit()
	if o := receive(t, done); o.err != nil || len(o.itemErrs) != 1 || o.itemErrs[0] != nil {
		t.Errorf("result: %+v", o)
	}
	if got := h.offsetOf(testKey, 0); got != 5 {
		t.Errorf("read %d, want 5", got)
	}
}

func TestInvalidCommitIsRejected(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.MaxGroups = 2 })
	member := h.newStableGroup(testKey)
	tests := []struct {
		name       string
		key        Key
		member     string
		generation int32
		want       error
	}{
		{"outside_of_an_active_group", testKey, "", -1, ErrUnknownMember},
		{"unknown_member", testKey, "x", member.Generation, ErrUnknownMember},
		{"wrong_generation", testKey, member.MemberID, member.Generation + 1, ErrIllegalGeneration},
		{"unknown_group_with_a_generation", Key{Tenant: "t", Group: "none"}, "x", 1, ErrGroupNotFound},
		{"unknown_group_with_generation_0", Key{Tenant: "t", Group: "none"}, "x", 0, ErrGroupNotFound},
		{"member", testKey, member.MemberID, member.Generation, nil},
		{"new_group_with_a_member_id", Key{Tenant: "t", Group: "second"}, "x", -1, nil},
		{"too_many_groups", Key{Tenant: "t", Group: "third"}, "", -1, ErrTooManyGroups},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			wantErr(t, receive(t, h.commit(tt.key, tt.member, tt.generation, 1)).err, tt.want)
		})
	}
	if got := h.c.groups.Used(); got != 2 {
		t.Errorf("%d groups are counted, want 2", got)
	}
}

// send sends a commit and waits for its result.
func (h *harness) send(r *CommitRequest) itemResults {
	h.t.Helper()
	ch := make(chan itemResults, 1)
	h.c.Commit(r, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	return receive(h.t, ch)
}

// Kafka returns GROUP_ID_NOT_FOUND only from version 9 of OffsetCommit.
func TestOldCommitToAnUnknownGroupHasAnIllegalGeneration(t *testing.T) {
	h := newHarness(t)
	r := &CommitRequest{Key: testKey, Generation: 1, RetentionMs: -1, Offsets: []OffsetCommit{{Topic: topicA}}}
	wantErr(t, h.send(r).err, ErrGroupNotFound)
	r.ClassicOnly = true
	wantErr(t, h.send(r).err, ErrIllegalGeneration)
	h.wantOffset(-1, true)
}

func TestCommitThatDoesNotFitLeavesNoGroup(t *testing.T) {
	memory := budget.New(2 * groupCost(testKey))
	h := newHarness(t, func(o *Options) { o.OffsetMemory = memory })
	wantErr(t, receive(t, h.commit(testKey, "", -1, make([]int64, 20)...)).err, ErrOffsetMemoryFull)
	if groups := h.list("t"); len(groups) > 0 || memory.Used() != 0 {
		t.Errorf("got groups %v, and %d bytes are charged", groups, memory.Used())
	}
	h.mustCommit(testKey, 1)
}

func TestCommitMayAskForARetentionOfZero(t *testing.T) {
	for retentionMs, want := range map[int64]int64{-1: 5, 0: -1} {
		synctest.Test(t, func(t *testing.T) {
			h := newHarness(t)
			wantErr(t, h.send(&CommitRequest{
				Key: testKey, Generation: -1, RetentionMs: retentionMs, Offsets: []OffsetCommit{{Topic: topicA, Offset: 5}},
			}).err, nil)
			time.Sleep(h.c.opts.ExpiryInterval + time.Second)
			h.wantOffset(want, true)
		})
	}
}

func TestTopicWithoutCommitsHasNoOffset(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 5)
	if got, found, err := h.c.Offset(testKey, topicB, 0); found || err != nil {
		t.Errorf("got %+v, %v; want no offset", got, err)
	}
}

func TestTooMuchMetadataFailsOnlyItsOwnOffset(t *testing.T) {
	h := newHarness(t)
	most, tooMuch := strings.Repeat("m", 4096), strings.Repeat("m", 4097) // Kafka's offset.metadata.max.bytes
	for _, c := range []struct {
		metadata []string
		want     []error
	}{
		{[]string{tooMuch, most, tooMuch}, []error{ErrOffsetMetadataTooLarge, nil, ErrOffsetMetadataTooLarge}},
		{[]string{most, most, most}, []error{nil, nil, nil}},
	} {
		r := &CommitRequest{Key: testKey, Generation: -1, RetentionMs: -1}
		for i, m := range c.metadata {
			r.Offsets = append(r.Offsets, OffsetCommit{Topic: topicA, Partition: int32(i), Metadata: m})
		}
		if got := h.send(r); got.err != nil || !slices.Equal(got.itemErrs, c.want) {
			t.Errorf("got %v, %v; want %v", got.err, got.itemErrs, c.want)
		}
	}
}

func TestCommitMetadataSizeLimit(t *testing.T) {
	h := newHarness(t)
	long := string(make([]byte, 5000))
	results := make(chan itemResults, 1)
	r := &CommitRequest{Key: testKey, Generation: -1, RetentionMs: -1, Offsets: []OffsetCommit{
		{Topic: topicA, Partition: 0, Offset: 1, Metadata: "kept"},
		{Topic: topicA, Partition: 1, Offset: 2, Metadata: long},
	}}
	h.c.Commit(r, func(err error, itemErrs []error) { results <- itemResults{err, itemErrs} })
	o := receive(t, results)
	wantErr(t, o.err, nil)
	wantErr(t, o.itemErrs[0], nil)
	wantErr(t, o.itemErrs[1], ErrOffsetMetadataTooLarge)
	got, ok, err := h.c.Offset(testKey, topicA, 0)
	if err != nil || !ok || got.Metadata != "kept" {
		t.Errorf("offset: %+v, %v, %v", got, ok, err)
	}
	if got := h.offsetOf(testKey, 1); got != -1 {
		t.Errorf("an offset with too much metadata was committed: %d", got)
	}
	// A commit that stores nothing does not create a group.
	r.Key, r.Offsets = Key{Tenant: "t", Group: "other"}, r.Offsets[1:]
	h.c.Commit(r, func(err error, itemErrs []error) { results <- itemResults{err, itemErrs} })
	wantErr(t, receive(t, results).itemErrs[0], ErrOffsetMetadataTooLarge)
	if n := len(h.list("t")); n != 1 {
		t.Errorf("%d groups are listed, want 1", n)
	}
}

func TestDeleteOffsets(t *testing.T) {
	h := newHarness(t)
	a0, a1, b0 := TopicPartition{topicA, 0}, TopicPartition{topicA, 1}, TopicPartition{topicB, 0}
	wantErr(t, h.deleteOffsets(testKey, a0).err, ErrGroupNotFound)
	h.mustCommit(testKey, 1, 2)
	o := h.deleteOffsets(testKey, a0, b0)
	wantErr(t, o.err, nil)
	wantErr(t, o.itemErrs[0], nil)
	wantErr(t, o.itemErrs[1], nil)
	if a, b := h.offsetOf(testKey, 0), h.offsetOf(testKey, 1); a != -1 || b != 2 {
		t.Errorf("offsets %d %d, want -1 2", a, b)
	}

	// Offsets of topic a cannot be deleted while a member subscribes to it.
	r := h.newStableGroup(testKey)
	ch := make(chan itemResults, 1)
	h.c.Commit(&CommitRequest{Key: testKey, MemberID: r.MemberID, Generation: r.Generation, RetentionMs: -1, Offsets: []OffsetCommit{
		{Topic: topicB, Partition: 0, Offset: 3},
	}}, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	wantErr(t, receive(t, ch).err, nil)
	o = h.deleteOffsets(testKey, a1, b0)
	wantErr(t, o.err, nil)
	wantErr(t, o.itemErrs[0], ErrSubscribedToTopic)
	wantErr(t, o.itemErrs[1], nil)
	h.restart()
	all, err := h.c.AllOffsets(testKey)
	if err != nil || len(all) != 1 || all[0].Topic != topicA || all[0].Partition != 1 || all[0].Offset != 2 {
		t.Errorf("offsets left: %+v, %v", all, err)
	}
}

func TestDeletingMissingOffsetsWritesNothing(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 5)
	before := h.log(testKey).Batches()
	got := h.deleteOffsets(testKey, TopicPartition{topicA, 1}, TopicPartition{topicB, 0})
	if got.err != nil || !slices.Equal(got.itemErrs, []error{nil, nil}) || h.log(testKey).Batches() != before {
		t.Errorf("got %v, %v and %d new batches", got.err, got.itemErrs, h.log(testKey).Batches()-before)
	}
	h.wantOffset(5, true)
}

func TestDeleteOffsetsAlsoDeletesAPendingCommit(t *testing.T) {
	h := newHarness(t)
	h.log(testKey).Pause()
	committed, deleted := h.commit(testKey, "", -1, 5, 6), make(chan error, 1)
	// A record for a negative partition could not be loaded again.
	h.c.DeleteOffsets(testKey, []TopicPartition{{topicA, 0}, {topicA, -1}}, func(err error, _ []error) { deleted <- err })
	h.log(testKey).Resume()
	wantErr(t, receive(t, committed).err, nil)
	wantErr(t, receive(t, deleted), nil)
	h.restart()
	if a, b := h.offsetOf(testKey, 0), h.offsetOf(testKey, 1); a != -1 || b != 6 {
		t.Errorf("offsets %d %d, want -1 6", a, b)
	}
}

func TestDeleteOffsetsAlsoDeletesThoseOfOpenTransactions(t *testing.T) {
	h := newHarness(t)
	member := h.newStableGroup(testKey)
	wantErr(t, h.txnCommit(7, 5, verified), nil)
	wantErr(t, h.deleteOffsets(testKey, TopicPartition{topicA, 0}).itemErrs[0], ErrSubscribedToTopic)
	h.wantOffset(-1, false)
	h.leave(testKey, member.MemberID)
	wantErr(t, h.deleteOffsets(testKey, TopicPartition{topicA, 0}).itemErrs[0], nil)
	wantErr(t, h.commitMarker(7, 1, 1), nil)
	h.wantOffset(-1, true)
}

func TestShareGroupHasNoOffsetsToChange(t *testing.T) {
	h := newHarness(t)
	h.shareHeartbeat("a", 0, errcode.OK)
	wantErr(t, receive(t, h.commit(testKey, "", -1, 5)).err, shareGroups.errOtherType)
	wantErr(t, h.txnCommit(7, 5, verified), shareGroups.errOtherType)
	wantErr(t, h.deleteOffsets(testKey, TopicPartition{topicB, 0}).err, shareGroups.errOtherType)
	h.wantOffset(-1, true)
}

func TestAllOffsetsAreSorted(t *testing.T) {
	h := newHarness(t)
	ch := make(chan itemResults, 1)
	h.c.Commit(&CommitRequest{Key: testKey, Generation: -1, RetentionMs: -1, Offsets: []OffsetCommit{
		{Topic: topicB, Partition: 1, Offset: 4, LeaderEpoch: 2, Metadata: "m"},
		{Topic: topicA, Partition: 10, Offset: 3, LeaderEpoch: -1},
		{Topic: topicA, Partition: 2, Offset: 2, LeaderEpoch: -1},
		{Topic: topicB, Partition: 0, Offset: 1, LeaderEpoch: -1},
	}}, func(err error, itemErrs []error) { ch <- itemResults{err, itemErrs} })
	wantErr(t, receive(t, ch).err, nil)
	for range 2 {
		all, err := h.c.AllOffsets(testKey)
		wantErr(t, err, nil)
		var got []CommittedOffset
		for _, o := range all {
			o.CommittedAt = 0
			got = append(got, o)
		}
		want := []CommittedOffset{
			{Topic: topicA, Partition: 2, Offset: 2, LeaderEpoch: -1},
			{Topic: topicA, Partition: 10, Offset: 3, LeaderEpoch: -1},
			{Topic: topicB, Partition: 0, Offset: 1, LeaderEpoch: -1},
			{Topic: topicB, Partition: 1, Offset: 4, LeaderEpoch: 2, Metadata: "m"},
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("offsets: %s", diff)
		}
		h.restart()
	}
	if all, err := h.c.AllOffsets(Key{Tenant: "t", Group: "none"}); err != nil || len(all) != 0 {
		t.Errorf("offsets of an unknown group: %v, %v", all, err)
	}
}

// BenchmarkCommit measures a commit of ten offsets, without log I/O.
func BenchmarkCommit(b *testing.B) {
	c := newHarness(b).c
	r := &CommitRequest{Key: testKey, Generation: -1, RetentionMs: -1}
	for p := range int32(10) {
		r.Offsets = append(r.Offsets, OffsetCommit{Topic: topicA, Partition: p, Offset: 1, LeaderEpoch: -1})
	}
	done := func(err error, _ []error) {
		if err != nil {
			b.Error(err)
		}
	}
	b.ReportAllocs()
	for b.Loop() {
		c.Commit(r, done)
	}
}

func TestOffsetsOfAGroupWithALongIDAreLimited(t *testing.T) {
	h := newHarness(t)
	k := Key{Tenant: "t", Group: strings.Repeat("g", 32_000)}
	h.mustCommit(k, make([]int64, 200)...)
	wantErr(t, receive(t, h.commit(k, "", -1, make([]int64, 100)...)).err, ErrTooLarge)
	h.c.DeleteOffsets(k, make([]TopicPartition, 1000), func(err error, _ []error) { wantErr(t, err, ErrTooLarge) })
	h.mustCommit(k, 7)
}

func TestOnlyALongGroupIDLimitsTheNumberOfOffsets(t *testing.T) {
	h := newHarness(t)
	for idBytes, want := range map[int]error{longGroupIDBytes: nil, longGroupIDBytes + 1: ErrTooLarge} {
		k := Key{Tenant: "t", Group: strings.Repeat("g", idBytes)}
		h.mustCommit(k, 5)
		wantErr(t, h.deleteOffsets(k, make([]TopicPartition, 40_000)...).err, want)
	}
}
