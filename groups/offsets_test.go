package groups

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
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
