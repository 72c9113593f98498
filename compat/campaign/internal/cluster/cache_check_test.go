package cluster

import (
	"testing"
	"time"
)

func TestCacheCheckerDetectsAnomalies(t *testing.T) {
	const illegal, rejected = "Illegal", -1
	get := func(v int64) cacheOp { return cacheOp{kind: opGet, result: v} }
	put := func(v int64) cacheOp { return cacheOp{kind: opPut, value: v} }
	unknown := cacheOp{kind: opPut, value: 2, end: never}
	expiring := cacheOp{kind: opPut, value: 2, ttl: 1500 * time.Millisecond}
	swap := cacheOp{kind: opPutIf, value: 3, expected: 1, applied: true}
	add := cacheOp{kind: opAdd, value: 5, end: never}
	for name, tt := range map[string]struct {
		ops  []cacheOp // one per second
		want string
	}{
		"sequential":            {[]cacheOp{get(0), put(1), swap, {kind: opDeleteIf, expected: 3, applied: true}, get(0)}, ""},
		"stale read":            {[]cacheOp{put(1), put(2), get(1)}, illegal},
		"unknown, applied late": {[]cacheOp{put(1), unknown, get(1), get(2)}, ""},
		"unknown, rolled back":  {[]cacheOp{put(1), unknown, get(2), get(1)}, illegal},
		"rejected but applied":  {[]cacheOp{{kind: opPut, value: 1, end: rejected}, get(1)}, illegal},
		"deleted key returns":   {[]cacheOp{put(1), {kind: opDelete, result: 1}, get(1)}, illegal},
		"expires":               {[]cacheOp{expiring, get(2), get(0)}, ""},
		"expires early":         {[]cacheOp{expiring, get(0)}, illegal},
		"does not expire":       {[]cacheOp{expiring, get(2), get(2)}, illegal},
		"older value returns":   {[]cacheOp{put(1), expiring, get(2), get(1)}, illegal},
		"condition ignored":     {[]cacheOp{put(1), put(2), swap}, illegal},
		"version changed":       {[]cacheOp{put(1), {kind: opPutIf, value: 2, expected: 1}}, illegal},
		"added once":            {[]cacheOp{add, {kind: opAdd, value: 1, result: 6}}, ""},
		"added twice":           {[]cacheOp{add, {kind: opSum, result: 10}}, illegal},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCacheChecker()
			for i, o := range tt.ops {
				o.start = time.Duration(i) * time.Second
				complete := c.begin("k", o)
				if o.end == rejected {
					complete(nil)
				} else if o.end != never {
					o.end = o.start + time.Millisecond
					complete(&o)
				}
			}
			expect(t, c.check(), tt.want)
		})
	}
}
