package projection_test

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica/projection"
)

// headers returns the headers of the committed batches.
func (f *fixture) headers() (headers []recordbatch.Header) {
	f.t.Helper()
	synctest.Wait()
	f.wantErr(f.log.Replica.Term().Scan(f.t.Context(), func(batch []byte) error {
		h, err := recordbatch.ParseHeader(batch)
		headers = append(headers, h)
		return err
	}), nil)
	return headers
}

func (f *fixture) wantBatchesBelow(limit int) {
	f.t.Helper()
	for _, h := range f.headers() {
		if h.Size() >= limit {
			f.t.Fatalf("a batch has %d bytes, want less than %d; the log may reject it", h.Size(), limit)
		}
	}
}

// putKiB writes a tombstone of 1 KiB.
func putKiB(_ *counters, tx *projection.Tx) { tx.Put(make([]byte, 1<<10), nil) }

func TestRecordsOfARequestShareABatchWhateverTheirSize(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.want(errcode.OK, f.submit(func(m *counters, tx *projection.Tx) {
			for range 20 {
				putKiB(m, tx)
			}
		}))
		if n := f.log.Batches(); n != 1 {
			t.Errorf("the request has %d batches, so a crash could commit a part of it", n)
		}
	})
}

func TestFullBatchAcceptsNoFurtherRequestsOrHooks(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		replies := f.fillPipeline()
		for range 20 {
			replies = append(replies, f.submit(putKiB))
		}
		f.submit(func(m *counters, tx *projection.Tx) {
			for range 20 {
				tx.OnResult(func(tx *projection.Tx, _ error) { putKiB(m, tx) })
			}
		})
		f.log.Resume()
		f.want(errcode.OK, replies...)
		f.wantBatchesBelow(10 << 10)
		if got, want := f.log.Replica.Term().ReadLimit(), ids.Offset(len(replies)+20); got != want {
			t.Errorf("%d records are committed, want %d", got, want)
		}
	})
}

func TestReadDoesNotFailWithALaterWrite(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.fillPipeline()
		read, write := f.read(), f.add(1)
		f.log.FailAppends(errDiskFull)
		f.log.Resume()
		f.want(errcode.OK, read)
		f.want(errcode.Overloaded, write...)
	})
}

func TestConfirmDoesNotWaitForPendingWrites(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.fillPipeline()
		start, confirmed := time.Now(), make(chan error, 1)
		reply := f.submit(func(_ *counters, tx *projection.Tx) { tx.Confirm(func(err error) { confirmed <- err }) })
		f.want(errcode.OK, confirmed)
		testutil.ExpectElapsed(t, start, 0)
		f.wantPending(reply)
	})
}

func TestRequestGetsAtLeastHalfOfTheCommitTimeout(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.fillPipeline()
		early := f.add(1)
		pass(commitTimeout - time.Second)
		late := f.add(1)
		pass(commitTimeout / 2)
		f.log.Resume()
		f.want(errcode.Unacknowledged, early...)
		f.want(errcode.OK, late...)
	})
}

func TestPendingShowsTheLatestUnappliedRecordOfAKey(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		key := []byte("a")
		wantPending := func(want string) {
			t.Helper()
			synctest.Wait()
			f.submit(func(_ *counters, tx *projection.Tx) {
				if r, ok := tx.Pending(key); string(r.Value) != want || ok != (want != "") {
					t.Errorf("the pending value is %q (%t), want %q", r.Value, ok, want)
				}
			})
		}
		f.log.Pause()
		f.add(2)
		wantPending("2")
		f.log.Replica.OnDurable(1, nil)
		wantPending("2")
		f.log.Commit()
		wantPending("")
	})
}

func TestPutCopiesItsArgumentsAndTellsEmptyFromDeleted(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.log.FailAppends(errDiskFull) // a counter cannot be empty
		f.submit(func(_ *counters, tx *projection.Tx) {
			for _, want := range [][]byte{nil, {}, []byte("1")} {
				key, value := []byte("a"), bytes.Clone(want)
				tx.Put(key, value)
				clear(key)
				clear(value)
				if r, ok := tx.Pending([]byte("a")); !ok || !bytes.Equal(r.Value, want) || (r.Value == nil) != (want == nil) {
					t.Errorf("the value is %#v, want %#v", r.Value, want)
				}
			}
		})
	})
}

func TestPendingFromYieldsTheUnappliedRecordsInOrder(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.add(1)
		f.log.Pause()
		f.add(1)
		f.read()
		f.add(5)
		f.submit(func(_ *counters, tx *projection.Tx) {
			for from, want := range map[ids.Offset][]ids.Offset{0: {1, 2, 3}, 5: {5, 6}, 7: nil} {
				var got []ids.Offset
				for r := range tx.PendingFrom(from) {
					got = append(got, r.Offset)
					if len(got) == 3 {
						break
					}
				}
				if !slices.Equal(got, want) {
					t.Errorf("the first pending records from %d are %v, want %v", from, got, want)
				}
			}
		})
	})
}

func TestTimeStandsStillDuringARequest(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		for i := range 2 {
			f.submit(func(_ *counters, tx *projection.Tx) {
				before := tx.Now()
				f.skew.Add(int64(time.Hour))
				if want := time.Now().Add(time.Duration(i) * time.Hour); !before.Equal(want) || !tx.Now().Equal(want) {
					t.Errorf("the request saw %v and then %v, want %v", before, tx.Now(), want)
				}
			})
		}
	})
}

func TestHookDoesNotSeeTheTimeOfAnEarlierBatch(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		var seen []time.Time
		f.log.Pause()
		for range 2 {
			f.wantErr(f.Do(func(m *counters, tx *projection.Tx) error {
				m.increment(tx, "a")
				tx.OnResult(func(tx *projection.Tx, _ error) {
					seen = append(seen, tx.Now())
					f.skew.Add(int64(time.Second))
				})
				return nil
			}), nil)
		}
		f.log.Resume()
		synctest.Wait()
		if len(seen) != 2 || !seen[1].After(seen[0]) {
			t.Errorf("the hooks saw the times %v, although the clock moved in between", seen)
		}
	})
}

func TestOnResultReportsTheOutcomeUnlessTheMachineHasStopped(t *testing.T) {
	for name, c := range map[string]struct {
		outcome func(*fixture)
		want    []error
	}{
		"commit":      {func(f *fixture) { f.log.Resume() }, []error{nil}},
		"rejection":   {func(f *fixture) { f.log.FailAppends(errDiskFull); f.log.Resume() }, []error{errDiskFull}},
		"timeout":     {func(f *fixture) { pass(commitTimeout); f.log.Resume() }, []error{projection.ErrTimeout}},
		"end of term": {func(f *fixture) { f.log.Resign() }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, f *fixture) {
				var got []error
				f.fillPipeline()
				f.wantErr(f.Do(func(m *counters, tx *projection.Tx) error {
					m.increment(tx, "a")
					tx.OnResult(func(_ *projection.Tx, err error) { got = append(got, err) })
					return nil
				}), nil)
				c.outcome(f)
				synctest.Wait()
				if !slices.Equal(got, c.want) {
					t.Errorf("the hook got %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestOnlyMarkedBatchesAreSyncedLikeATransaction(t *testing.T) {
	run(t, func(t *testing.T, f *fixture) {
		f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			tx.MarkTransactionState()
		})
		f.add(1)
		if h := f.headers(); !h[0].AffectsTransaction() || h[1].AffectsTransaction() {
			t.Errorf("the batches are marked %t and %t", h[0].AffectsTransaction(), h[1].AffectsTransaction())
		}
	})
}

// admit submits a write of the given size on behalf of a user.
func (f *fixture) admit(tenant, user string, bytes int64) error {
	return f.do(func(_ *counters, tx *projection.Tx) error {
		if err := tx.Admit(budget.Owner{Tenant: tenant, User: user}, bytes); err != nil {
			return err
		}
		tx.Put(make([]byte, bytes), nil)
		return nil
	})
}

func TestOneUserCannotFillTheWriteQueue(t *testing.T) {
	for name, finish := range map[string]func(*fixture){
		"commit":    func(f *fixture) { f.log.Resume() },
		"rejection": func(f *fixture) { f.log.FailAppends(errDiskFull); f.log.Resume() },
		"new term":  func(f *fixture) { f.log.Resign(); f.log.Lead(); f.log.Resume(); f.host.TermChanged(f.ID()) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, f *fixture) {
				fill := func() (n int) {
					f.fillPipeline()
					for f.admit("acme", "greedy", 1<<10) == nil {
						n++
					}
					return n
				}
				first := fill()
				if first < 16 || first > 32 {
					t.Errorf("one user got %d KiB of 64, want between a quarter and a half", first)
				}
				f.wantErr(f.admit("acme", "greedy", 1<<10), projection.ErrFull)
				f.wantErr(f.admit("acme", "modest", 1<<10), nil)
				f.wantErr(f.admit("other", "modest", 1<<10), nil)
				finish(f)
				synctest.Wait()
				f.log.FailAppends(nil)
				if again := fill(); again != first {
					t.Errorf("the user got %d KiB after its writes had ended, and %d before", again, first)
				}
			})
		})
	}
}

func TestRequestAboveAUsersLimitIsAdmittedOnlyAlone(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		const large = 40 << 10
		f.log.Pause()
		f.wantErr(f.admit("acme", "a", large), nil) // or it could never be written
		f.wantErr(f.admit("acme", "a", large), projection.ErrFull)
		f.wantErr(f.admit("acme", "b", large), projection.ErrFull)
		f.wantErr(f.admit("other", "a", large), nil)
		f.wantErr(f.admit("third", "a", 1), projection.ErrFull) // the queue itself is full
	})
}

// Two requests of this size exceed the user's limit. The unused admission must not be charged to the next write.
func TestAdmittedRequestThatWritesNothingCostsNothing(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		f.wantErr(f.Do(func(_ *counters, tx *projection.Tx) error {
			return tx.Admit(budget.Owner{Tenant: "acme", User: "a"}, 40<<10)
		}), nil)
		f.add(1)
		f.wantErr(f.admit("acme", "a", 40<<10), nil)
		f.wantErr(f.admit("acme", "a", 40<<10), projection.ErrFull)
	})
}
