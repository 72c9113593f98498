package felixproto

import (
	"bytes"
	"testing"

	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/felixproto/wire"
)

func TestRejectedBinaryCacheCallsChangeNothingAndKeepTheStream(t *testing.T) {
	scope := "cache:t1/" + kvScope.Namespace + "/" + kvScope.Cache
	r := newTestServer(t, testOptions{router: func(o *route.Options) {
		o.Verify = (&fakeVerifier{grants: map[string][]string{
			"t1/user": {"cache.read:" + scope + "/r*", "cache.write:" + scope + "/rw", "cache.write:" + scope + "/w"},
		}}).Verify
	}})
	r.createCache(kvScope, 1)
	s := r.connect().openAs("t1", "user", defaultFlags, allFeatures|wire.FeatureRecords|wire.FeatureCacheFrames)
	send := func(op wire.CacheOp, key string, steps ...wire.CacheStep) {
		m := wire.CacheCall{Namespace: kvScope.Namespace, Cache: kvScope.Cache, Steps: steps}
		m.Op, m.Key = op, key
		s.write(m.Append(nil))
	}
	wantError := func(code string) {
		t.Helper()
		if got := expect[*wire.Error](s); got.Code != code {
			t.Errorf("got %+v, want %s", got, code)
		}
	}
	put := wire.CacheStep{Op: wire.OpPut, Key: "rw"}
	for op := range wire.OpTransaction {
		key := "r"
		if (&cache.Request{Op: cache.Op(op)}).IsRead() {
			key = "w"
		}
		send(wire.OpTransaction, "rw", put, wire.CacheStep{Op: op, Key: key}, put)
		wantError("forbidden")
	}
	send(wire.OpScan, "")
	wantError("forbidden")
	send(wire.OpTransaction, "rw", make([]wire.CacheStep, wire.MaxCacheSteps+1)...)
	wantError("invalid_request")
	send(wire.OpTransaction, "rw", put, wire.CacheStep{Op: 200, Key: "rw"})
	wantError("invalid_request")
	s.send(&wire.CacheGet{CacheScope: kvScope, Key: "rw"})
	if expect[*wire.CacheValue](s).Value != nil {
		t.Error("a part of a transaction was applied")
	}
}

// The transaction returns a large value, so it is executed again after the stream has released its read buffer.
func TestLargeBinaryCacheCallKeepsItsValuesUntilItIsDone(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createCache(kvScope, 1)
	s := r.connect().openAs("t1", "admin", defaultFlags, allFeatures|wire.FeatureRecords|wire.FeatureCacheFrames)
	transact := func(steps ...wire.CacheStep) []wire.CacheOutcome {
		m := wire.CacheCall{Namespace: kvScope.Namespace, Cache: kvScope.Cache, Steps: steps}
		m.Op = wire.OpTransaction
		s.write(m.Append(nil))
		_, payload, err := s.frame()
		must(t, err)
		response, err := wire.ParseBinaryReply(payload)
		must(t, err)
		return response.(*wire.CacheResult).Steps
	}
	old, next := bytes.Repeat([]byte("o"), 2*smallFrameBytes), bytes.Repeat([]byte("n"), 2*smallFrameBytes)
	get := wire.CacheStep{Op: wire.OpGet, Key: "k"}
	transact(wire.CacheStep{Op: wire.OpPut, Key: "k", Value: old})
	if got := transact(get, wire.CacheStep{Op: wire.OpPut, Key: "k", Value: next}); !bytes.Equal(got[0].Value, old) {
		t.Error("the transaction did not return the old value")
	}
	if !bytes.Equal(transact(get)[0].Value, next) {
		t.Error("the transaction did not store the new value")
	}
}
