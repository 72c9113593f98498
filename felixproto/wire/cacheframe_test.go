package wire

import (
	"bytes"
	"testing"
)

func FuzzCacheFrames(f *testing.F) {
	step := CacheStep{Op: OpPutIfVersion, Key: "k", Value: []byte("v"), TTLMillis: 1, Version: 2, Delta: -3, Limit: 4}
	outcome := CacheOutcome{Applied: true, Exists: true, Version: 1, TTLMillis: 2, Counter: -3, Value: []byte{}}
	roundTrip := func(payload []byte) []byte {
		if c := new(CacheCall); c.Parse(payload) == nil {
			return c.Append(nil)[HeaderSize:]
		}
		if m, err := ParseBinaryReply(payload); err == nil && payload[0] == replyCacheResult {
			return AppendReply(nil, m)[HeaderSize:]
		}
		return nil
	}
	for _, m := range []interface{ Append([]byte) []byte }{
		&CacheCall{Namespace: "n", Cache: "c", CacheStep: step},
		&CacheCall{CacheStep: CacheStep{Op: OpTransaction}, Steps: []CacheStep{step, {}}},
		&CacheCall{CacheStep: CacheStep{Op: OpScan}, Shard: 1, Start: "s"},
		&CacheResult{CacheOutcome: outcome, Steps: []CacheOutcome{{}, outcome}, FailedStep: 1, Keys: []string{"k"}, Next: "n"},
	} {
		payload := m.Append(nil)[HeaderSize:]
		if roundTrip(payload) == nil || roundTrip(payload[:len(payload)-1]) != nil {
			f.Errorf("%+v is rejected, or is accepted without its last byte", m)
		}
		f.Add(payload)
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		if got := roundTrip(payload); got != nil && !bytes.Equal(got, payload) {
			t.Errorf("%x was encoded again as %x", payload, got)
		}
	})
}
