package broker

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

func withOverride(name, value string) func(*metadata.Topic) {
	return func(t *metadata.Topic) { t.Overrides = map[string]string{name: value} }
}

func TestFlushConfigLimitsUnsyncedAcknowledgements(t *testing.T) {
	for _, tc := range []struct {
		name, value string
		unsynced    int
	}{{"flush.messages", "1", 0}, {"flush.messages", "3", 2}, {"flush.ms", "0", 0}} {
		runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
			s := tb.shard(t, tb.meta.addStream(t, "t", "orders", true, 1), 0)
			tb.meta.addStream(t, "t", "orders", true, 1, withOverride(tc.name, tc.value))
			synctest.Wait()
			unblock := tb.b.opts.Shared.FS.(*gateFS).blockSyncs()
			for range tc.unsynced {
				tb.mustPublish(t, s, "v")
			}
			result := tb.publishAsync(t, s, OnAccept, "v")
			if !result.pending() {
				t.Errorf("%+v: acknowledged before the sync", tc)
			}
			unblock()
			if r := <-result; r.Err != nil || s.log.Bounds().DurableEnd != s.Bounds().End {
				t.Errorf("%+v: error %v, bounds %+v", tc, r.Err, s.log.Bounds())
			}
		})
	}
}

func TestFlushMsSyncsIdleShard(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "orders", true, 1, withOverride("flush.ms", "50")), 0)
		for range 2 {
			offset := tb.mustPublish(t, s, "v")
			for _, want := range []ids.Offset{offset, offset + 1} {
				time.Sleep(30 * time.Millisecond)
				if got := s.log.Bounds().DurableEnd; got != want {
					t.Errorf("synced up to %d, want %d", got, want)
				}
			}
		}
	})
}

// The server records a clean shutdown only if Close succeeds.
func TestCloseReportsSkippedSync(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	f.append(t, f.shard(t, f.meta.addTopic(t, "orders", 1, nil), 0), "a")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := f.b.Close(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Close = %v, want the context's error", err)
	}
}

func TestEndOfEpochWithoutRecords(t *testing.T) {
	runWithFakeTime(t, log.SyncNone, func(t *testing.T, tb *testBroker) {
		topic := tb.meta.addStream(t, "t", "orders", true, 2)
		written, empty := tb.shard(t, topic, 0), tb.shard(t, topic, 1)
		tb.mustPublish(t, written, make([]string, 10)...)
		tb.meta.addStream(t, "t", "orders", true, 2, func(t *metadata.Topic) {
			t.Partitions[0].Epoch, t.Partitions[1].Epoch = 2, 2
		})
		synctest.Wait()
		for _, tc := range []struct {
			shard            *Shard
			requested, epoch ids.LeaderEpoch
			end              ids.Offset
		}{{written, 1, 0, 10}, {written, 2, 2, 10}, {written, 3, -1, -1}, {empty, 1, 1, 0}, {empty, -1, -1, -1}} {
			if epoch, end := tc.shard.EndOfEpoch(tc.requested); epoch != tc.epoch || end != tc.end {
				t.Errorf("EndOfEpoch(%d) = %d, %d, want %d, %d", tc.requested, epoch, end, tc.epoch, tc.end)
			}
		}
	})
}

func TestFlushEveryMessageSurvivesPowerLoss(t *testing.T) {
	for interval, wantLoss := range map[string]bool{"1": false, "1000": true} {
		disk, meta := vfstest.NewMem(), newStubMetadata()
		topic := meta.addStream(t, "t", "orders", true, 1, withOverride("flush.messages", interval))
		tb := newTestBroker(t, meta, disk, log.SyncNone)
		var acknowledged []string
		lost := false
		for seed := range uint64(20) {
			value := strings.Repeat("v", 1000+int(seed))
			tb.mustPublish(t, tb.shard(t, topic, 0), value)
			acknowledged = append(acknowledged, value)
			restarted := newTestBroker(t, meta, disk.CrashImage(rand.New(rand.NewPCG(seed, 0))), log.SyncNone)
			lost = lost || !slices.Equal(readValues(t, restarted.shard(t, topic, 0), 0), acknowledged)
			restarted.close()
		}
		if lost != wantLoss {
			t.Errorf("flush.messages=%s: lost acknowledged records = %v, want %v", interval, lost, wantLoss)
		}
	}
}
