package cluster

import (
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
)

func mirroredRecords(values ...string) (records []mirroredRecord) {
	for i, v := range values {
		records = append(records, mirroredRecord{offset: int64(i), value: v})
	}
	return records
}

func TestStoppedPartitionMustBeAPrefixAndAbortMarkers(t *testing.T) {
	const abort, commit = "\x00\x00\x00\x00", "\x00\x00\x00\x01"
	p := apitypes.MirroredPartition{Stop: new(int64(3)), Aborted: make([]apitypes.AbortedTransaction, 1)}
	source := mirroredRecords("a", "b", "c")
	if err := checkStoppedPartition(p, mirroredRecords("a", "b", abort), source); err != nil {
		t.Error(err)
	}
	for _, got := range [][]string{{"a", "x", abort}, {"a", "b", commit}, {"a", abort}, {"a", "b", "c", abort}} {
		if checkStoppedPartition(p, mirroredRecords(got...), source) == nil {
			t.Errorf("%q was accepted", got)
		}
	}
}

func TestCopiedOffsetMustNotPassInputsOrOutputs(t *testing.T) {
	inputs := mirroredRecords("a", "\x00", "b")
	if n, err := checkProcessed(2, inputs, mirroredRecords("0")); n != 1 || err != nil {
		t.Errorf("got %d, %v", n, err)
	}
	if _, err := checkProcessed(3, inputs, mirroredRecords("0")); err == nil {
		t.Error("a missing output was accepted")
	}
	if _, err := checkProcessed(4, inputs, mirroredRecords("0", "2")); err == nil {
		t.Error("an offset beyond the end was accepted")
	}
}

func TestMovedQueueMustContinueExactlyAtItsPosition(t *testing.T) {
	jobs, onSource := mirroredRecords("a", "\x00", "b", "c"), []int64{3, 0}
	if err := checkMovedJobs(2, jobs, onSource, []int64{3, 2}); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"a position after an unfinished job": checkMovedJobs(3, jobs, onSource, []int64{3}),
		"a position beyond the end":          checkMovedJobs(5, jobs, []int64{0, 2, 3}, nil),
		"an undelivered job":                 checkMovedJobs(2, jobs, onSource, []int64{3}),
		"a job below the position":           checkMovedJobs(2, jobs, onSource, []int64{0, 2, 3}),
	} {
		if err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}
