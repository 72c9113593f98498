package groups

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica/projection"
)

// All commits that arrive while the pipeline is full share the next batch.
func TestConcurrentCommitsAreBatched(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	log.Pause()
	var done []<-chan itemResults
	for i := range 100 {
		done = append(done, h.commit(testKey, "", -1, int64(i)))
	}
	log.Resume()
	for _, d := range done {
		wantErr(t, receive(t, d).err, nil)
	}
	if got, want := log.Batches(), projection.MaxInFlight+1; got != want {
		t.Errorf("%d batches, want %d", got, want)
	}
	if got := h.offsetOf(testKey, 0); got != 99 {
		t.Errorf("offset = %d, want 99 from the last commit", got)
	}
}

// An error that leaves the log usable fails only the request. Any other error also reloads the shard.
func TestWriteFailureHandling(t *testing.T) {
	tests := []struct {
		name      string
		appendErr error
		want      error
		loads     int
	}{
		{"disk_full", errcode.New(errcode.Overloaded, "test: full"), ErrNotAvailable, 1},
		{"too_large", errcode.New(errcode.RecordListTooLarge, "test: large"), ErrTooLarge, 1},
		{"stopped", errDisk, ErrNotAvailable, 2},
		{"resigned", &errcode.NotLeaderError{Leader: 2}, ErrNotCoordinator, 2},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := newHarness(t)
			h.mustCommit(testKey, 1)
			log := h.log(testKey)
			log.FailAppends(tt.appendErr)
			wantErr(t, receive(t, h.commit(testKey, "", -1, 2)).err, tt.want)
			log.FailAppends(nil)
			h.waitLoaded()
			if got := h.loads[shardOf(testKey)]; got != tt.loads {
				t.Errorf("%d loads, want %d", got, tt.loads)
			}
			h.mustCommit(testKey, 3)
			if got := h.offsetOf(testKey, 0); got != 3 {
				t.Errorf("offset %d, want 3", got)
			}
		})
	}
}

func TestFailedAssignmentWriteTriggersRebalance(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	r := receive(t, h.join(testKey, ""))
	log.FailAppends(errcode.New(errcode.Overloaded, "test: full"))
	s := receive(t, h.sync(testKey, r))
	if errcode.Of(s.Err) == errcode.OK || s.Assignment != nil {
		t.Fatalf("sync: %+v", s)
	}
	log.FailAppends(nil)
	wantErr(t, h.c.Heartbeat(testKey, r.MemberID, "", r.Generation), ErrRebalanceInProgress)
	again := receive(t, h.join(testKey, r.MemberID))
	wantErr(t, receive(t, h.sync(testKey, again)).Err, nil)
}

// A request that times out fails, but its offsets still take effect if the write commits later.
func TestCommitTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		log := h.log(testKey)
		log.Pause()
		first, second := h.commit(testKey, "", -1, 1), h.commit(testKey, "", -1, 2)
		time.Sleep(5*time.Second + time.Millisecond)
		synctest.Wait()
		wantErr(t, receive(t, first).err, ErrNotAvailable)
		wantErr(t, receive(t, second).err, ErrNotAvailable)
		log.Commit()
		synctest.Wait()
		log.Commit()
		synctest.Wait()
		if got := h.offsetOf(testKey, 0); got != 2 {
			t.Errorf("offset %d, want 2", got)
		}
		wantErr(t, h.c.Close(t.Context()), nil)
	})
}

func TestFailedSyncMakesTheShardUnavailable(t *testing.T) {
	h := newHarness(t)
	h.log(testKey).Pause()
	done := h.commit(testKey, "", -1, 1)
	h.log(testKey).Replica.OnDurable(0, errDisk)
	wantErr(t, receive(t, done).err, ErrNotAvailable)
	h.waitLoaded()
	wantErr(t, h.c.Confirm(testKey), ErrNotAvailable)
}
