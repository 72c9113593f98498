package broker

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	dto "github.com/prometheus/client_model/go"

	"github.com/felixlog/felix/broker/internal/quota"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// All partitions of a tenant share one quota. It is charged the size after recompression, and failed appends are
// free.
func TestAppendChargesStoredBytes(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	f.b.quotas.tenants = quota.NewTenants(PublishQuotas{Default: PublishRate{Bytes: 1000}},
		func() time.Time { return f.now })
	topic := f.meta.addTopic(t, "a", 2, map[string]string{"compression.type": "uncompressed"})
	s := f.shard(t, topic, 0)
	res, err := s.Append(AppendInput{Records: f.batch(t, recordbatch.CodecGzip, string(make([]byte, 1000)))})
	if err != nil {
		t.Fatal(err)
	}
	chunks, stored, err := s.Read(context.Background(), 0, 1<<20, true, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range chunks {
		c.Ref.Release()
	}
	if want := time.Duration(stored) * time.Millisecond; stored < 1000 || res.ThrottleTime != want {
		t.Errorf("throttled for %v, want %v for %d stored bytes", res.ThrottleTime, want, stored)
	}
	if _, err := s.Append(AppendInput{Records: []byte("no batch")}); err == nil {
		t.Fatal("appending a malformed batch succeeded")
	}
	batch := f.batch(t, recordbatch.CodecNone, "b")
	res2, err := f.shard(t, topic, 1).Append(AppendInput{Records: batch})
	if err != nil {
		t.Fatal(err)
	}
	if want := res.ThrottleTime + time.Duration(len(batch))*time.Millisecond; res2.ThrottleTime != want {
		t.Errorf("second partition throttled for %v, want %v", res2.ThrottleTime, want)
	}
	var delayed dto.Metric
	if err := f.b.metrics.tenant("t").quota.delayed.Write(&delayed); err != nil {
		t.Fatal(err)
	}
	if got := delayed.GetCounter().GetValue(); got != 2 {
		t.Errorf("%v publishes counted as delayed, want 2", got)
	}
}

func TestDuplicateIsNotCharged(t *testing.T) {
	f := newFixture(t, log.SyncNone)
	f.b.quotas.tenants = quota.NewTenants(PublishQuotas{Default: PublishRate{Messages: 1}},
		func() time.Time { return f.now })
	s := f.shard(t, f.meta.addTopic(t, "a", 1, nil), 0)
	send := func() AppendResult {
		t.Helper()
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
			LeaderEpoch: -1, Producer: &recordbatch.Producer{ID: 5},
		})
		b.Append(f.now.UnixMilli(), nil, []byte("v"))
		batch, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		res, err := s.Append(AppendInput{Records: batch})
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	if res := send(); res.ThrottleTime != time.Second {
		t.Errorf("throttled for %v, want 1s", res.ThrottleTime)
	}
	if res := send(); !res.Duplicate || res.ThrottleTime != 0 || res.Base != ids.Offset(0) {
		t.Errorf("retry returned %+v, want an unthrottled duplicate", res)
	}
}

func TestQuotaOptionsAreChecked(t *testing.T) {
	bad := map[string]PublishQuotas{
		"burst":           {Burst: -1},
		"burst too long":  {Burst: MaxPublishBurst + 1},
		"bytes":           {Default: PublishRate{Bytes: -1}},
		"messages":        {Default: PublishRate{Messages: -1}},
		"tenant override": {Tenants: map[string]PublishRate{"a": {Messages: -1}}},
	}
	for name, q := range bad {
		if _, err := New(Options{
			Metadata: newStubMetadata(), Shared: &log.Shared{}, Dir: "d", Quotas: q,
		}); err == nil || !strings.Contains(err.Error(), "broker: ") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPublishOverMessageQuota(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		admitted, wait := 0, time.Duration(0)
		for range 300 {
			r := <-tb.publish(t, s, OnCommit, "x")
			if r.Err == nil {
				admitted++
				continue
			}
			var o *OverloadError
			if !errors.As(r.Err, &o) || o.Reason != errcode.TenantQuota || o.RetryAfter <= 0 ||
				o.RetryAfter > time.Second {
				t.Fatalf("unexpected result %+v", r)
			}
			wait = o.RetryAfter
		}
		if admitted < 100 || admitted > 101 {
			t.Errorf("%d admitted, want about 100", admitted)
		}
		time.Sleep(wait)
		if r := <-tb.publish(t, s, OnCommit, "x"); r.Err != nil {
			t.Errorf("after the wait: %v", r.Err)
		}
		if n := tb.counter(t, "felix_tenant_publish_throttled_total", "t", "refused"); n != float64(300-admitted) {
			t.Errorf("counter = %v", n)
		}
		if r := <-tb.publish(t, s, FireAndForget, "x"); overloadReason(r.Err) != errcode.TenantQuota {
			t.Errorf("fire and forget: %+v", r)
		}
		// With Wait set, the publish is written once the quota allows it.
		a := newResultChan()
		p := tb.newPublication(t, s, FireAndForget, a.complete, "waited")
		p.Wait = true
		tb.b.Publish(p)
		if !a.pending() {
			t.Fatalf("unexpected result %+v", <-a)
		}
		if r := <-a; r.Err != nil {
			t.Error(r.Err)
		}
		if got := readValues(t, s, 0); len(got) != admitted+2 || got[len(got)-1] != "waited" {
			t.Errorf("%d written, the last %q", len(got), got[len(got)-1])
		}
	}, func(o *Options) { o.Quotas = PublishQuotas{Default: PublishRate{Messages: 100}, Burst: time.Second} })
}

func TestLargePublishIsChargedInFull(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", false, 1), 0)
		if r := <-tb.publish(t, s, OnAccept, strings.Repeat("x", 100_000)); r.Err != nil {
			t.Fatal(r.Err)
		}
		r := <-tb.publish(t, s, OnAccept, "x")
		var o *OverloadError
		if !errors.As(r.Err, &o) || o.Reason != errcode.TenantQuota || o.RetryAfter.Round(time.Second) != 99*time.Second {
			t.Fatalf("unexpected result %+v", r)
		}
		time.Sleep(o.RetryAfter - time.Millisecond)
		if r := <-tb.publish(t, s, OnAccept, "x"); overloadReason(r.Err) != errcode.TenantQuota {
			t.Errorf("too early: %+v", r)
		}
		time.Sleep(time.Millisecond)
		if r := <-tb.publish(t, s, OnAccept, "x"); r.Err != nil {
			t.Errorf("unexpected result %+v", r)
		}
	}, func(o *Options) { o.Quotas = PublishQuotas{Default: PublishRate{Bytes: 1000}, Burst: time.Second} })
}

func TestRejectedPublishRefundsQuota(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", false, 1), 0)
		release := stallNextWrite(t, s)
		tb.publishAsync(t, s, OnAccept, "1") // stalls
		for range 20 {
			if r := <-tb.publish(t, s, OnAccept, "x"); r.Err != nil && overloadReason(r.Err) != errcode.PublishQueueFull {
				t.Fatal(r.Err)
			}
		}
		release()
		synctest.Wait()
		got := 0
		for range 20 {
			if r := <-tb.publish(t, s, OnAccept, "x"); r.Err == nil {
				got++
			}
		}
		if want := 10 - 3 + 1; got != want {
			t.Errorf("%d admitted, want %d", got, want)
		}
	}, withQueue(2, 1), func(o *Options) {
		o.Quotas = PublishQuotas{Default: PublishRate{Messages: 10}, Burst: time.Second}
	})
}

func TestWaitingSearchForIDsDoesNotHoldUpPaidWrites(t *testing.T) {
	runWithFakeTime(t, log.SyncPeriodic, func(t *testing.T, tb *testBroker) {
		s := tb.shard(t, tb.meta.addStream(t, "t", "s", true, 1), 0)
		release := stallNextWrite(t, s)
		tb.publishAsync(t, s, OnCommit, "stalls")
		tb.publishAsync(t, s, OnCommit, "fills the queue")
		searched := newResultChan()
		search := tb.newPublication(t, s, OnCommit, searched.complete, "placeholder")
		search.IDs, search.FindOnly = []RecordID{NewRecordID("a", nil, nil)}, true
		go tb.b.Publish(search)
		synctest.Wait()
		paid := tb.publishAsync(t, s, OnCommit, make([]string, 1000)...) // leaves a debt of 99 seconds
		release()
		if err := (<-searched).Err; !errors.Is(err, ErrIDNotFound) {
			t.Errorf("the search returned %v, want ErrIDNotFound", err)
		}
		if err := (<-paid).Err; err != nil {
			t.Errorf("the write behind it failed: %v", err)
		}
	}, withQueue(1, 1), func(o *Options) {
		o.Quotas = PublishQuotas{Default: PublishRate{Messages: 10}, Burst: time.Second}
	})
}
