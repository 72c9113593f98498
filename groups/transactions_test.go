package groups

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica"
)

func (h *harness) txnCommit(producer, offset int64, duringVerification func() error) error {
	_, err := h.c.CommitInTransaction(&TxnCommitRequest{
		CommitRequest: CommitRequest{Key: testKey, Generation: -1, Offsets: []OffsetCommit{{Topic: topicA, Offset: offset}}},
		ProducerID:    producer, Verify: func() (int32, error) { return 1, duringVerification() },
	})
	return err
}

func verified() error { return nil }

func (h *harness) commitMarker(producer int64, coordinatorEpoch int32, serial int64) error {
	term, err := h.log(testKey).Term()
	wantErr(h.t, err, nil)
	wait, err := h.c.WriteMarker(h.t.Context(), ids.ShardID{Partition: shardOf(testKey)}, term.Bounds().Epoch,
		replica.EndTransaction{ProducerID: producer, CoordinatorEpoch: coordinatorEpoch, Serial: serial, Commit: true})
	if err != nil {
		return err
	}
	return wait()
}

func (h *harness) wantOffset(offset int64, stable bool) {
	h.t.Helper()
	unstable, err := h.c.ConfirmStable(testKey)
	if got := h.offsetOf(testKey, 0); err != nil || got != offset || stable != (len(unstable) == 0) {
		h.t.Errorf("got offset %d, unstable %v, %v; want %d, stable %t", got, unstable, err, offset, stable)
	}
}

func TestStaleMarkersDoNotCommitOffsets(t *testing.T) {
	h := newHarness(t)
	wantErr(t, h.txnCommit(7, 5, verified), nil)
	h.restart()
	wantErr(t, h.commitMarker(7, 0, 1), errTxnFenced)
	h.wantOffset(-1, false)
	wantErr(t, h.commitMarker(7, 1, 1), nil)
	h.wantOffset(5, true)
	wantErr(t, h.txnCommit(7, 6, verified), nil)
	wantErr(t, h.commitMarker(7, 1, 1), errTxnEnded)
	h.wantOffset(5, false)
}

func TestOffsetsThatFollowTheirMarkerAreRejected(t *testing.T) {
	h := newHarness(t)
	wantErr(t, h.txnCommit(7, 5, func() error { return h.commitMarker(7, 1, 1) }), errMarkerArrived)
	h.wantOffset(-1, true)
}

func TestTransactionDoesNotUndoALaterOffset(t *testing.T) {
	h := newHarness(t)
	wantErr(t, errors.Join(h.txnCommit(7, 1, verified), h.txnCommit(8, 2, verified)), nil)
	h.restart()
	wantErr(t, errors.Join(h.commitMarker(8, 1, 1), h.commitMarker(7, 1, 1)), nil)
	h.wantOffset(2, true)
	wantErr(t, h.txnCommit(7, 3, verified), nil)
	h.mustCommit(testKey, 4)
	h.restart()
	wantErr(t, h.commitMarker(7, 1, 2), nil)
	h.wantOffset(4, true)
}

func TestTransactionalCommitToANewGroup(t *testing.T) {
	h := newHarness(t)
	r := &TxnCommitRequest{
		CommitRequest: CommitRequest{
			Key: testKey, MemberID: "x", Generation: 3, Offsets: []OffsetCommit{{Topic: topicA}},
		},
		ProducerID: 7, Verify: func() (int32, error) { return 1, nil },
	}
	_, err := h.c.CommitInTransaction(r)
	wantErr(t, err, ErrIllegalGeneration)
	r.Generation = -1
	_, err = h.c.CommitInTransaction(r)
	wantErr(t, err, nil)
	wantErr(t, h.commitMarker(7, 1, 1), nil)
	h.wantOffset(0, true)
}
