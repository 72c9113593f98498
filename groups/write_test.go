package groups

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

// All commits that arrive while a batch is in flight share the next batch.
func TestConcurrentCommitsAreBatched(t *testing.T) {
	h := newHarness(t)
	log := h.log(testKey)
	log.manual = true
	var done []<-chan itemResults
	for i := range 100 {
		done = append(done, h.commit(testKey, "", -1, int64(i)))
	}
	for i := range 2 {
		testutil.Eventually(t, "a batch is in flight", func() bool { return log.waiterCount() == 1 })
		log.commit()
		if i == 0 {
			receive(t, done[0])
		}
	}
	for _, d := range done[1:] {
		receive(t, d)
	}
	if log.appends != 2 {
		t.Errorf("%d appends, want 2", log.appends)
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
		waitErr   error
		want      error
		scans     int
	}{
		{"disk_full", errcode.New(errcode.Overloaded, "test: full"), nil, ErrNotAvailable, 1},
		{"too_large", errcode.New(errcode.RecordListTooLarge, "test: large"), nil, ErrTooLarge, 1},
		{"stopped", errDisk, nil, ErrNotAvailable, 2},
		{"resigned", nil, &errcode.NotLeaderError{Leader: 2}, ErrNotCoordinator, 2},
		{"sync_failed", nil, errDisk, ErrNotAvailable, 2},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h := newHarness(t)
			h.mustCommit(testKey, 1)
			log := h.log(testKey)
			log.appendErr, log.manual = tt.appendErr, true
			done := h.commit(testKey, "", -1, 2)
			if tt.waitErr != nil {
				log.notifyWaiters(tt.waitErr)
			}
			wantErr(t, receive(t, done).err, tt.want)
			log.mu.Lock()
			log.appendErr, log.manual = nil, false
			log.mu.Unlock()
			log.commit()
			testutil.Eventually(t, "the shard was loaded again", func() bool {
				log.commit()
				return log.scanCount() == tt.scans
			})
			h.waitLoaded()
			testutil.Eventually(t, "commits succeed again", func() bool {
				return receive(t, h.commit(testKey, "", -1, 3)).err == nil
			})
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
	log.appendErr = errcode.New(errcode.Overloaded, "test: full")
	s := receive(t, h.sync(testKey, r))
	if errcode.Of(s.Err) == errcode.OK || s.Assignment != nil {
		t.Fatalf("sync: %+v", s)
	}
	log.mu.Lock()
	log.appendErr = nil
	log.mu.Unlock()
	wantErr(t, h.c.Heartbeat(testKey, r.MemberID, "", r.Generation), ErrRebalanceInProgress)
	again := receive(t, h.join(testKey, r.MemberID))
	wantErr(t, receive(t, h.sync(testKey, again)).Err, nil)
}

// A request that times out fails, but its offsets still take effect if the write commits later.
func TestCommitTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		log := h.log(testKey)
		log.manual = true
		first, second := h.commit(testKey, "", -1, 1), h.commit(testKey, "", -1, 2)
		time.Sleep(5*time.Second + minTimerDelay)
		synctest.Wait()
		wantErr(t, receive(t, first).err, ErrNotAvailable)
		wantErr(t, receive(t, second).err, ErrNotAvailable)
		log.commit()
		synctest.Wait()
		log.commit()
		synctest.Wait()
		if got := h.offsetOf(testKey, 0); got != 2 {
			t.Errorf("offset %d, want 2", got)
		}
		wantErr(t, h.c.Close(t.Context()), nil)
	})
}
