package projection_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

func TestLoadAndDoWaitsForTheLoadUntilItsLimit(t *testing.T) {
	for name, c := range map[string]struct {
		loadTimeout, requestTimeout, wait time.Duration
		want                              error
	}{
		"no limit":        {0, 2 * time.Hour, time.Hour, nil},
		"load timeout":    {time.Second, 2 * time.Hour, time.Second, projection.ErrLoading},
		"request timeout": {0, time.Minute, time.Minute, projection.ErrLoading},
	} {
		t.Run(name, func(t *testing.T) {
			runHost(t, options{LoadTimeout: c.loadTimeout}, func(f *hostFixture) {
				f.once("New", func() error { time.Sleep(time.Hour); return nil })
				ctx, cancel := context.WithTimeout(f.t.Context(), c.requestTimeout)
				defer cancel()
				start := time.Now()
				f.wantErr(f.runtime().LoadAndDo(ctx, doNothing), c.want)
				testutil.ExpectElapsed(f.t, start, c.wait)
				pass(time.Hour) // the load outlives the request
				f.wantCalls("New", "Start")
			})
		})
	}
}

// The broker does not repeat a notification.
func TestChangeOfLeadershipDuringALoadIsNotMissed(t *testing.T) {
	for leader, want := range map[ids.BrokerID]errcode.Kind{self: errcode.OK, otherNode: errcode.NotLeader} {
		runHost(t, options{}, func(f *hostFixture) {
			release := f.block("Term")
			f.notify()
			f.assign(leader, 1)
			if leader != self {
				f.log.Resign()
			}
			f.notify()
			release(replica.ErrNotReady)
			f.want(want, f.read())
		})
	}
}

// During a load, clients get ErrLoading and retry at the same node. A follower must send them to the leader instead.
func TestFollowerDoesNotBeginToLoad(t *testing.T) {
	for _, standby := range []bool{false, true} {
		runHost(t, options{Standby: standby}, func(f *hostFixture) {
			f.durable = true
			f.assign(otherNode, 1)
			f.runtime()
			f.forbid("Term", "a follower began to load", func() {
				f.notify()
				f.notify()
			})
			f.want(errcode.NotLeader, f.read())
		})
	}
}

func TestTopicThatIsDeletedDuringALoadGetsNoMachine(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.once("Term", func() error { f.topic.Store(nil); return nil })
		f.notify()
		f.want(errcode.UnknownShard, f.read())
		f.wantCalls()
	})
}

func TestCloseWaitsForALoadAndDoesNotStartItsMachine(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.once("New", func() error { time.Sleep(time.Minute); return nil })
		f.notify()
		r, start := f.runtime(), time.Now()
		f.host.Close(f.t.Context())
		testutil.ExpectElapsed(f.t, start, time.Minute)
		f.wantErr(r.LoadAndDo(f.t.Context(), doNothing), projection.ErrClosed)
		f.wantCalls("New", "Stop")
	})
}

func TestCloseInterruptsALoadThatWaitsForACommit(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.log.Pause()
		f.store("1")
		f.notify()
		f.wantErr(<-f.read(), projection.ErrLoading)
		start := time.Now()
		f.host.Close(f.t.Context())
		testutil.ExpectElapsed(f.t, start, 0)
		f.wantCalls()
	})
}

// No request can cause the sync, because none runs before the load.
func TestLoadSyncsTheRecordsThatItWaitsFor(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		batch := f.batch("7", recordbatch.BuilderOptions{})
		h, err := recordbatch.ParseHeader(batch)
		f.wantErr(err, nil)
		_, err = f.log.Replica.Term().Append(log.AppendInput{Batch: batch, Header: h})
		f.wantErr(err, nil)
		f.notify()
		f.wantValue(7)
	})
}

func TestReplaySkipsBatchesWithoutData(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.store("7")
		f.log.Append(f.t, f.batch("a marker", recordbatch.BuilderOptions{Control: true}))
		f.log.Append(f.t, recordbatch.Empty(0, 3, 0))
		f.notify()
		f.want(errcode.OK, f.add(1)...)
		f.wantValue(8)
	})
}

func TestReplaysTakeTurns(t *testing.T) {
	runEmptyHost(t, func(f *hostFixture) {
		f.shards = f.register(options{LoadSlots: make(chan struct{}, 1)})
		f.host.Start()
		f.assignShards(self, self)
		f.store("1")
		release := f.block("Apply")
		f.notify()
		f.host.TermChanged(shard(1))
		f.wantLoaded(f.shards)
		release(nil)
		f.wantLoaded(f.shards, shard(0), shard(1))
	})
}

func TestCloseInterruptsALoadThatWaitsForItsTurn(t *testing.T) {
	runEmptyHost(t, func(f *hostFixture) {
		slots := make(chan struct{}, 1)
		slots <- struct{}{}
		f.shards = f.register(options{LoadSlots: slots})
		f.host.Start()
		f.notify()
		f.host.Close(f.t.Context())
		f.wantCalls("New", "Stop")
	})
}

func TestFailedLoadIsRetriedWithBackoff(t *testing.T) {
	for _, call := range []string{"Term", "New", "Apply", "Start"} {
		t.Run(call, func(t *testing.T) {
			runHost(t, options{}, func(f *hostFixture) {
				f.store("7")
				attempts := make(chan struct{}, 100)
				f.on(call, func() error { attempts <- struct{}{}; return errIO })
				f.notify()
				<-attempts
				for _, seconds := range []int{1, 2, 4, 8, 16, 30, 30} {
					start := time.Now()
					f.notify()
					f.wantErr(<-f.read(), projection.ErrUnavailable)
					<-attempts
					testutil.ExpectElapsed(f.t, start, time.Duration(seconds)*time.Second)
				}
				f.on(call, nil)
				pass(30 * time.Second)
				f.wantValue(7)
			})
		})
	}
}

// A log that can be read but not written must not be replayed in a loop.
func TestOnlyTheFirstOfSeveralFailedWritesReloadsAtOnce(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		for round := range 2 {
			f.log.FailAppends(errIO)
			f.wantErr(<-f.add(1)[0], projection.ErrUnavailable) // and not errIO, which names a file
			f.wantValue(round)

			// Neither a successful read nor the timer of the old machine ends the backoff.
			f.want(errcode.OK, f.submit(func(m *counters, tx *projection.Tx) {
				m.resetAt = tx.Now().Add(time.Millisecond)
				tx.OnResult(func(*projection.Tx, error) {})
			}))
			f.wantErr(<-f.add(1)[0], projection.ErrUnavailable)
			pass(time.Second / 2)
			f.wantErr(<-f.read(), projection.ErrUnavailable)

			f.log.FailAppends(nil)
			pass(time.Minute)
			f.want(errcode.OK, f.add(1)...)
		}
	})
}

func TestBackoffEndsWithoutAnotherRequest(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.log.FailAppends(errIO)
		for range 2 {
			f.want(errcode.StorageFailed, f.add(1)...)
			synctest.Wait()
		}
		f.wantMachines(2, 0)
		pass(30 * time.Second)
		f.wantMachines(3, 1)
	})
}

func TestNewTermsAreLoadedWithoutBackoff(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		for range 3 {
			release := f.block("Term")
			f.log.Resign()
			f.log.Lead()
			f.notify()
			release(nil)
			f.want(errcode.OK, f.read())
		}
	})
}

func TestMetricsCountFailuresButNotChangesOfLeadership(t *testing.T) {
	var loads []error
	failedWrites := 0
	runHost(t, options{
		OnLoad: func(_ time.Duration, err error) { loads = append(loads, err) }, OnWriteFailure: func() { failedWrites++ },
	}, func(f *hostFixture) {
		f.once("New", func() error { return errIO })
		f.notify()
		pass(time.Second)
		f.lapse()
		f.renew()
		if want := []error{errIO, nil, nil}; !slices.Equal(loads, want) || failedWrites != 0 {
			f.t.Errorf("got the loads %v and %d failed writes, want %v and none", loads, failedWrites, want)
		}
		f.log.Pause()
		f.add(1)
		f.log.FailAppends(errDiskFull)
		f.add(1)
		f.lapse()
		if failedWrites != 2 {
			f.t.Errorf("%d writes were counted, want the rejected one and the interrupted one", failedWrites)
		}
	})
}

func TestFailedSyncDiscardsTheMachine(t *testing.T) {
	for _, writes := range []int{0, projection.MaxInFlight + 1} {
		runLeader(t, func(f *hostFixture) {
			f.log.Pause()
			replies := f.add(writes)
			f.log.Replica.OnDurable(0, errIO)
			f.want(errcode.StorageFailed, replies...)
			synctest.Wait()
			f.wantErr(<-f.read(), projection.ErrUnavailable)
			f.wantMachines(f.created.Load(), 0)
		})
	}
}

func TestFailedSyncStopsTheMachineEvenIfItHasCommittedRecordsToApply(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.log.Pause()
		first := f.submit(func(m *counters, tx *projection.Tx) {
			m.increment(tx, "a")
			tx.Reply(func(error) { f.log.Replica.OnDurable(0, errIO) })
		})
		second := f.add(1)
		f.log.Resume()
		f.want(errcode.OK, first)
		f.want(errcode.StorageFailed, second...)
	})
}

func TestMachineThatRejectsACommittedRecordIsReplaced(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		old := f.latestMachine()
		f.once("Apply", func() error { return errIO })
		f.want(errcode.StorageFailed, f.add(1)...)
		f.wantValue(1)
		f.wantCalls("New", "Start", "Stop", "New", "Start")
		if !isCollected(old) {
			f.t.Error("every reload in a term would keep another copy of the state in memory")
		}
	})
}

func TestResumedMachineGetsTheNewTerm(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.lapse()
		f.want(errcode.NotReady, f.read())
		f.renew()
		f.wantCalls("New", "Start", "Suspend", "Resume", "Start")
		f.wantErr(f.shards.Do(stateLog, func(m *resumable, _ *projection.Tx) error { return m.term.Ended() }), nil)
	})
}

func TestMachineIsReplacedIfItLacksRecordsOfTheLog(t *testing.T) {
	t.Run("another writer", func(t *testing.T) {
		runLeader(t, func(f *hostFixture) {
			f.lapse()
			f.log.Lead()
			f.store("7")
			f.renew()
			f.wantValue(7)
			f.wantMachines(2, 1)
		})
	})
	t.Run("interrupted replay", func(t *testing.T) {
		runHost(t, options{}, func(f *hostFixture) {
			f.store("1", "2", "3")
			release := f.block("Apply")
			f.notify()
			f.lapse()
			release(nil)
			f.renew()
			f.wantValue(3)
			f.wantMachines(2, 1)
		})
	})
	t.Run("rejected record that was in flight", func(t *testing.T) {
		runLeader(t, func(f *hostFixture) {
			f.log.Pause()
			f.add(1)
			f.lapse()
			f.once("Apply", func() error { return errIO })
			f.renew()
			f.log.Resume()
			pass(time.Second)
			f.wantValue(1)
			f.wantMachines(2, 1)
		})
	})
}

func TestReadBetweenTwoWritesHasNoUnknownOutcome(t *testing.T) {
	run(t, func(_ *testing.T, f *fixture) {
		f.log.Pause()
		before, read, after := f.add(1), f.read(), f.add(1)
		f.log.Resign()
		f.want(errcode.LeadershipLost, before[0], after[0])
		f.want(errcode.NotLeader, read)
	})
}

func TestEndedTermServesNothingEvenBeforeTheRuntimeIsNotified(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		f.addFollowers()
		var done replica.Completions
		f.log.Manager.Receive(otherNode, &replica.Message{
			Type: replica.MsgProbe, Shard: ids.ShardID{Topic: stateLog.Topic},
			Epoch: f.log.Replica.Epoch() + 1, Leader: otherNode,
		}, &done)
		if err := f.shards.Do(stateLog, doNothing); errcode.Of(err) != errcode.NotLeader {
			f.t.Errorf("a request to a replaced leader returned %v", err)
		}
		f.host.Close(f.t.Context())
		done.Notify()
		f.wantCalls("New", "Start", "Stop") // a second Stop would release the machine's memory twice
	})
}
