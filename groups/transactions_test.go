package groups

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// txnRequest returns a request for partition 0 of topicA that names no member, and whose coordinator has epoch 1.
func txnRequest(producer int64, epoch int16, offset int64) *TxnCommitRequest {
	return &TxnCommitRequest{
		CommitRequest: CommitRequest{Key: testKey, Generation: -1, Offsets: []OffsetCommit{{Topic: topicA, Offset: offset}}},
		ProducerID:    producer, ProducerEpoch: epoch, Verify: func() (int32, error) { return 1, nil },
	}
}

func (h *harness) sendInTxn(r *TxnCommitRequest) error {
	_, err := h.c.CommitInTransaction(r)
	return err
}

func (h *harness) txnCommit(producer, offset int64, duringVerification func() error) error {
	r := txnRequest(producer, 0, offset)
	r.Verify = func() (int32, error) { return 1, duringVerification() }
	return h.sendInTxn(r)
}

func verified() error { return nil }

// leaderEpoch returns the epoch of testKey's shard.
func (h *harness) leaderEpoch() ids.LeaderEpoch {
	term, err := h.log(testKey).Term()
	wantErr(h.t, err, nil)
	return term.Bounds().Epoch
}

func (h *harness) commitMarker(producer int64, coordinatorEpoch int32, serial int64) error {
	return h.writeMarker(replica.EndTransaction{
		ProducerID: producer, CoordinatorEpoch: coordinatorEpoch, Serial: serial, Commit: true,
	})
}

func (h *harness) writeMarker(m replica.EndTransaction) error {
	wait, err := h.c.WriteMarker(h.t.Context(), ShardIDOf(testKey), h.leaderEpoch(), m)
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
	wantErr(t, err, ErrGroupNotFound)
	r.Generation = 0
	wantErr(t, h.sendInTxn(r), ErrGroupNotFound)
	r.Generation = -1
	_, err = h.c.CommitInTransaction(r)
	wantErr(t, err, nil)
	wantErr(t, h.commitMarker(7, 1, 1), nil)
	h.wantOffset(0, true)
}

func TestMarkerEndsOnlyItsOwnProducersOffsets(t *testing.T) {
	h := newHarness(t)
	other := txnRequest(8, 0, 6)
	other.Offsets[0].Partition = 1
	wantErr(t, errors.Join(h.sendInTxn(txnRequest(7, 0, 5)), h.sendInTxn(other)), nil)
	wantErr(t, h.commitMarker(7, 1, 1), nil)
	h.wantOffset(5, false)
	wantErr(t, h.writeMarker(replica.EndTransaction{ProducerID: 8, CoordinatorEpoch: 1, Serial: 2}), nil)
	for range 2 {
		if h.wantOffset(5, true); h.offsetOf(testKey, 1) != -1 {
			t.Error("an aborted offset is committed")
		}
		h.restart()
	}
}

func TestMarkerMustBelongToTheOpenTransaction(t *testing.T) {
	// The producer's previous transaction was in the same epoch, and its marker had serial 10.
	for name, c := range map[string]struct {
		epoch            int16
		bumped           bool
		coordinatorEpoch int32
		serial           int64
		want             error
	}{
		"its marker":                          {epoch: 2, coordinatorEpoch: 1, serial: 11},
		"its marker in the next epoch":        {epoch: 3, bumped: true, coordinatorEpoch: 1, serial: 11},
		"a marker without a serial":           {epoch: 2, coordinatorEpoch: 1},
		"a newer coordinator with any serial": {epoch: 2, coordinatorEpoch: 2, serial: 10},
		"an older producer epoch":             {epoch: 1, coordinatorEpoch: 1, serial: 11, want: errProducerEpoch},
		"the marker that started its epoch":   {epoch: 2, bumped: true, coordinatorEpoch: 1, serial: 11, want: errProducerEpoch},
		"an older coordinator":                {epoch: 2, serial: 11, want: errTxnFenced},
		"a copy of the previous marker":       {epoch: 2, coordinatorEpoch: 1, serial: 10, want: errTxnEnded},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			wantErr(t, h.writeMarker(replica.EndTransaction{ProducerID: 7, ProducerEpoch: 2, CoordinatorEpoch: 1, Serial: 10}), nil)
			wantErr(t, h.sendInTxn(txnRequest(7, 2, 5)), nil)
			wantErr(t, h.writeMarker(replica.EndTransaction{
				ProducerID: 7, ProducerEpoch: c.epoch, Bumped: c.bumped, CoordinatorEpoch: c.coordinatorEpoch,
				Serial: c.serial, Commit: true,
			}), c.want)
			if c.want == nil {
				h.wantOffset(5, true)
			} else {
				h.wantOffset(-1, false)
			}
		})
	}
}

func TestMarkerMayBeRepeatedBeforeTheNextTransaction(t *testing.T) {
	h := newHarness(t)
	wantErr(t, h.txnCommit(7, 5, verified), nil)
	for range 2 {
		wantErr(t, h.writeMarker(replica.EndTransaction{
			ProducerID: 7, ProducerEpoch: 1, Bumped: true, CoordinatorEpoch: 1, Serial: 1, Commit: true,
		}), nil)
		h.wantOffset(5, true)
	}
}

func TestDelayedMarkerDoesNotLowerTheSerial(t *testing.T) {
	h := newHarness(t)
	wantErr(t, errors.Join(h.commitMarker(7, 1, 2), h.commitMarker(7, 1, 1), h.txnCommit(7, 5, verified)), nil)
	wantErr(t, h.commitMarker(7, 1, 2), errTxnEnded)
	h.wantOffset(-1, false)
}

func TestRepeatedMarkerFencesTheEarlierCoordinator(t *testing.T) {
	h := newHarness(t)
	wantErr(t, errors.Join(h.commitMarker(7, 1, 1), h.commitMarker(7, 2, 1)), nil)
	wantErr(t, h.commitMarker(7, 1, 2), errTxnFenced)
}

func TestMarkerMustNameALedShardAndItsEpoch(t *testing.T) {
	h := newHarness(t)
	wantErr(t, h.txnCommit(7, 5, verified), nil)
	write := func(partition int32, epoch ids.LeaderEpoch) error {
		_, err := h.c.WriteMarker(t.Context(), ids.ShardID{Topic: metadata.GroupsTopicID, Partition: partition}, epoch,
			replica.EndTransaction{ProducerID: 7, CoordinatorEpoch: 1, Commit: true})
		return err
	}
	wantErr(t, write(-1, h.leaderEpoch()), ErrNotCoordinator)
	wantErr(t, write(metadata.GroupsPartitions, h.leaderEpoch()), ErrNotCoordinator)
	wantErr(t, write(shardOf(testKey), h.leaderEpoch()-1), ErrNotCoordinator)
	h.wantOffset(-1, false)
	wantErr(t, write(shardOf(testKey), h.leaderEpoch()), nil)
	h.wantOffset(5, true)
}

func TestConditionalMarkerEndsOnlyTheTransactionThatWasListed(t *testing.T) {
	h := newHarness(t)
	h.mustCommit(testKey, 4)
	open := func(offset int64) replica.EndTransaction {
		t.Helper()
		want := []replica.OpenTransaction{{
			Shard: ShardIDOf(testKey), LeaderEpoch: h.leaderEpoch(), ProducerID: 7, ProducerEpoch: 2, CoordinatorEpoch: 1,
			Start: h.log(testKey).Replica.Term().Bounds().End,
		}}
		wantErr(t, h.sendInTxn(txnRequest(7, 2, offset)), nil)
		if diff := cmp.Diff(want, h.c.OpenTransactions()); diff != "" {
			t.Fatalf("open transactions (-want +got):\n%s", diff)
		}
		return replica.EndTransaction{
			ProducerID: 7, ProducerEpoch: 2, CoordinatorEpoch: 1, Commit: true, Start: &want[0].Start,
		}
	}
	first := open(5)
	wantErr(t, h.writeMarker(first), nil)
	wantErr(t, h.writeMarker(first), errTxnEnded)
	if got := h.c.OpenTransactions(); len(got) > 0 {
		t.Errorf("got %+v after the marker", got)
	}
	open(6)
	wantErr(t, h.writeMarker(first), errTxnEnded)
	h.wantOffset(5, false)
}

func TestTransactionalCommitChecksTheProducerEpoch(t *testing.T) {
	h := newHarness(t)
	wantErr(t, h.sendInTxn(txnRequest(7, 2, 5)), nil)
	wantErr(t, h.sendInTxn(txnRequest(7, 1, 6)), errProducerEpoch)
	wantErr(t, h.sendInTxn(txnRequest(7, 3, 6)), errTxnOpen)
	wantErr(t, h.writeMarker(replica.EndTransaction{ProducerID: 7, ProducerEpoch: 2, CoordinatorEpoch: 1, Commit: true}), nil)
	h.wantOffset(5, true)
	wantErr(t, h.sendInTxn(txnRequest(7, 1, 6)), errProducerEpoch)
	wantErr(t, h.sendInTxn(txnRequest(7, 3, 6)), nil)
}

func TestVerificationIsRepeatedOrRejectedIfItMayBeOutdated(t *testing.T) {
	errRejected := errors.New("the transaction lacks the shard")
	for name, c := range map[string]struct {
		during func(*harness) error // the first verification
		want   error
	}{
		"a rejection":                            {func(*harness) error { return errRejected }, errRejected},
		"the marker of the previous transaction": {func(h *harness) error { return h.commitMarker(7, 1, 1) }, nil},
		"a marker that is then forgotten": {func(h *harness) error {
			err := h.commitMarker(7, 1, 1)
			time.Sleep(markerRetention + h.c.opts.ExpiryInterval)
			return err
		}, ErrNotAvailable},
		"a marker and a new term": {func(h *harness) error {
			err := h.commitMarker(7, 1, 1)
			h.newTerm()
			synctest.Wait()
			return err
		}, ErrNotAvailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, calls := newHarness(t), 0
				wantErr(t, h.txnCommit(7, 5, func() error {
					if calls++; calls > 1 {
						return nil
					}
					return c.during(h)
				}), c.want)
				h.wantOffset(-1, c.want != nil)
			})
		})
	}
}

func TestTransactionalCommitAndMarkerWaitForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.log(testKey).Pause()
		wantErr(t, h.txnCommit(7, 5, verified), ErrNotAvailable)
		wantErr(t, h.commitMarker(7, 1, 1), ErrNotAvailable)
		_, err := h.c.ConfirmStable(testKey)
		wantErr(t, err, ErrNotAvailable)
		h.log(testKey).Resume()
		h.wantOffset(5, true)
	})
}

// See KIP-447.
func TestTransactionalCommitChecksOnlyAMemberThatItNames(t *testing.T) {
	h := newHarness(t)
	m := h.newStableGroup(testKey)
	for name, c := range map[string]struct {
		member     string
		generation int32
		want       error
	}{
		"the member":                    {m.MemberID, m.Generation, nil},
		"no member":                     {"", -1, nil},
		"an unknown member":             {"x", m.Generation, ErrUnknownMember},
		"an older generation":           {m.MemberID, m.Generation - 1, ErrIllegalGeneration},
		"a member without a generation": {m.MemberID, -1, ErrIllegalGeneration},
		"a generation without a member": {"", 0, ErrUnknownMember},
	} {
		r := txnRequest(7, 0, 5)
		r.MemberID, r.Generation = c.member, c.generation
		if err := h.sendInTxn(r); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		h.wantOffset(-1, c.want != nil)
		wantErr(t, h.writeMarker(replica.EndTransaction{ProducerID: 7, CoordinatorEpoch: 1}), nil)
	}
}

func TestTransactionalCommitIsAcceptedWhileTheGroupAwaitsItsAssignment(t *testing.T) {
	h := newHarness(t)
	m := receive(t, h.join(testKey, ""))
	r := txnRequest(7, 0, 5)
	r.MemberID, r.Generation = m.MemberID, m.Generation
	wantErr(t, h.send(&r.CommitRequest).err, ErrRebalanceInProgress)
	wantErr(t, h.sendInTxn(r), nil)
	h.wantOffset(-1, false)
}

func TestTransactionalCommitNeedsTheMembersEpoch(t *testing.T) {
	h, m := newHarness(t), &testConsumer{id: "a"}
	h.wantAssigned(m, 4)
	r := txnRequest(7, 0, 5)
	r.MemberID, r.Generation = m.id, m.epoch-1
	h.wantKind(h.sendInTxn(r), errcode.StaleMemberEpoch)
	h.wantOffset(-1, true)
	r.Generation = m.epoch
	wantErr(t, h.sendInTxn(r), nil)
}

func TestTransactionalOffsetKeepsItsFieldsUnlessItsMetadataIsTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, r := newHarness(t), txnRequest(7, 0, 0)
		r.Offsets = []OffsetCommit{
			{Topic: topicA, Offset: 5, LeaderEpoch: 2, Metadata: "kept"},
			{Topic: topicA, Partition: 1, Offset: 6, Metadata: strings.Repeat("m", 4097)},
		}
		itemErrs, err := h.c.CommitInTransaction(r)
		if err != nil || !slices.Equal(itemErrs, []error{nil, ErrOffsetMetadataTooLarge}) {
			t.Fatalf("got %v, %v", itemErrs, err)
		}
		want := []CommittedOffset{
			{Topic: topicA, Offset: 5, LeaderEpoch: 2, Metadata: "kept", CommittedAt: time.Now().UnixMilli()},
		}
		h.restart()
		wantErr(t, h.commitMarker(7, 1, 1), nil)
		if got, err := h.c.AllOffsets(testKey); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	})
}

// Accepting a commit with much less memory would let a tenant exceed its limit, and requiring more would fail a
// transaction that fits.
func TestTransactionalCommitIsAcceptedOnlyIfTheMemoryThatItUsesIsAvailable(t *testing.T) {
	const producer = 7
	commit := func(h *harness, partition int32) error {
		r := txnRequest(producer, 0, 5)
		r.Offsets[0].Partition = partition
		return h.sendInTxn(r)
	}
	for name, before := range map[string]func(*harness) error{
		"a producer's first transaction":     func(*harness) error { return nil },
		"a later transaction":                func(h *harness) error { return h.commitMarker(producer, 1, 1) },
		"a second commit in one transaction": func(h *harness) error { return commit(h, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			start := func() (*harness, *budget.Budget) {
				memory := budget.New(1 << 20)
				memory.SetAccountLimit(func(budget.Owner) int64 { return 1 << 16 })
				h := newHarness(t, func(o *Options) { o.OffsetMemory = memory })
				account := memory.For(budget.Owner{Tenant: testKey.Tenant})
				h.mustCommit(testKey, 4)
				wantErr(t, before(h), nil)
				return h, account
			}
			h, account := start()
			available := account.Available()
			wantErr(t, commit(h, 0), nil)
			uses := available - account.Available()

			h, account = start()
			shortfall := uses / 2
			account.Charge(account.Available() - uses + shortfall)
			wantErr(t, commit(h, 0), ErrOffsetMemoryFull)
			account.Release(shortfall)
			wantErr(t, commit(h, 0), nil)
		})
	}
}

func TestLimitOnGroupsAllowsTransactionsInExistingOnes(t *testing.T) {
	h, r := newHarness(t, func(o *Options) { o.MaxGroups = 1 }), txnRequest(7, 0, 5)
	h.mustCommit(testKey, 4)
	wantErr(t, h.sendInTxn(r), nil)
	r.Group = "another"
	wantErr(t, h.sendInTxn(r), ErrTooManyGroups)
}

func TestTransactionalCommitThatIsTooLargeIsRejected(t *testing.T) {
	h := newHarness(t)
	for name, c := range map[string]struct {
		group   string
		offsets int
	}{
		"copies of a long group ID": {strings.Repeat("g", 32_000), 300},
		"repeated offsets":          {strings.Repeat("g", longGroupIDBytes), 60_000},
	} {
		r := txnRequest(7, 0, 5)
		r.Group, r.Offsets = c.group, slices.Repeat(r.Offsets, c.offsets)
		if err := h.sendInTxn(r); !errors.Is(err, ErrTooLarge) {
			t.Errorf("%s: got %v, want %v", name, err, ErrTooLarge)
		}
		r.Offsets = r.Offsets[:1]
		wantErr(t, h.sendInTxn(r), nil)
	}
}

func TestProducerIsForgottenOnlyLongAfterItsMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := budget.New(1 << 20)
		h := newHarness(t, func(o *Options) { o.OffsetMemory, o.ExpiryInterval = memory, time.Minute })
		wantErr(t, h.txnCommit(8, 5, verified), nil) // stays open
		used := memory.Used()
		wantErr(t, h.commitMarker(7, 2, 1), nil)
		time.Sleep(markerRetention - time.Second)
		wantErr(t, h.commitMarker(7, 1, 1), errTxnFenced)

		if time.Sleep(2 * time.Minute); memory.Used() != used {
			t.Errorf("%d bytes are charged, want %d", memory.Used(), used)
		}
		wantErr(t, h.commitMarker(7, 1, 1), nil)
		wantErr(t, h.commitMarker(8, 1, 1), nil)
		h.wantOffset(5, true)
	})
}
