package cluster

import (
	"testing"
	"time"
)

func TestCacheCheckerDetectsAnomalies(t *testing.T) {
	const illegal, rejected = "Illegal", -1
	get := func(v int64) cacheOp { return cacheOp{kind: opGet, result: v, version: v} }
	put := func(v int64) cacheOp { return cacheOp{kind: opPut, value: v} }
	unknown := cacheOp{kind: opPut, value: 2, end: never}
	expiring := cacheOp{kind: opPut, value: 2, ttl: 1500 * time.Millisecond}
	swap := cacheOp{kind: opPutIf, value: 3, expected: 1, applied: true}
	add := cacheOp{kind: opAdd, value: 5, end: never}
	deleteIf := cacheOp{kind: opDeleteIf, expected: 3, applied: true}
	persist := cacheOp{kind: opExpire, applied: true}
	sum := func(v int64) cacheOp { return cacheOp{kind: opSum, result: v} }
	count := func(sum int64) cacheOp { return cacheOp{kind: opAdd, value: 1, ttl: expiring.ttl, result: sum} }
	upTo := func(limit int64) cacheOp { return cacheOp{kind: opAddUpTo, value: 1, expected: limit, result: 2} }
	transact := func(steps ...cacheOp) cacheOp { return cacheOp{kind: opTransact, steps: steps, applied: true} }
	getBoth := func(a, b int64) cacheOp { return transact(get(a), cacheOp{kind: opGet, key: 1, result: b, version: b}) }
	putBoth := transact(put(1), cacheOp{kind: opPut, key: 1, value: 2})
	maybeBoth := cacheOp{kind: opTransact, steps: putBoth.steps, end: never}
	conflict := cacheOp{kind: opTransact, steps: []cacheOp{put(3), {kind: opCheck, key: 1}}, result: 1}
	for name, tt := range map[string]struct {
		ops  []cacheOp // one per second
		want string
	}{
		"sequential":            {[]cacheOp{get(0), put(1), get(1), swap, get(3), deleteIf, get(0)}, ""},
		"stale read":            {[]cacheOp{put(1), put(2), get(1)}, illegal},
		"unknown, applied late": {[]cacheOp{put(1), unknown, get(1), get(2)}, ""},
		"unknown, rolled back":  {[]cacheOp{put(1), unknown, get(2), get(1)}, illegal},
		"rejected but applied":  {[]cacheOp{{kind: opPut, value: 1, end: rejected}, get(1)}, illegal},
		"deleted key returns":   {[]cacheOp{put(1), {kind: opDelete, result: 1}, get(1)}, illegal},
		"expires":               {[]cacheOp{expiring, get(2), get(0)}, ""},
		"expires early":         {[]cacheOp{expiring, get(0)}, illegal},
		"does not expire":       {[]cacheOp{expiring, get(2), get(2)}, illegal},
		"older value returns":   {[]cacheOp{put(1), expiring, get(2), get(1)}, illegal},
		"condition ignored":     {[]cacheOp{put(1), get(1), put(2), swap}, illegal},
		"version changed":       {[]cacheOp{put(1), get(1), {kind: opPutIf, value: 2, expected: 1}}, illegal},
		"added once":            {[]cacheOp{add, {kind: opAdd, value: 1, result: 6}}, ""},
		"added twice":           {[]cacheOp{add, {kind: opSum, result: 10}}, illegal},

		"TTL removed":          {[]cacheOp{expiring, persist, get(2)}, ""},
		"old TTL applies":      {[]cacheOp{expiring, persist, get(0)}, illegal},
		"expire revives":       {[]cacheOp{expiring, get(2), persist}, illegal},
		"expire keeps version": {[]cacheOp{put(1), get(1), persist, swap}, illegal},
		"counter expires":      {[]cacheOp{count(1), count(2), count(1)}, ""},
		"add extends the TTL":  {[]cacheOp{count(1), count(2), sum(2)}, illegal},
		"deleted sum returns":  {[]cacheOp{add, sum(5), {kind: opRemove}, sum(5)}, illegal},
		"limit reached":        {[]cacheOp{count(1), transact(upTo(2))}, ""},
		"limit exceeded":       {[]cacheOp{count(1), transact(upTo(1))}, illegal},

		"transactions":           {[]cacheOp{putBoth, conflict, getBoth(1, 2)}, ""},
		"write despite conflict": {[]cacheOp{putBoth, conflict, get(3)}, illegal},
		"false conflict":         {[]cacheOp{conflict}, illegal},
		"conflict ignored":       {[]cacheOp{putBoth, transact(conflict.steps...)}, illegal},
		"own write not visible":  {[]cacheOp{transact(put(1), get(0))}, illegal},
		"unknown transaction":    {[]cacheOp{maybeBoth, getBoth(0, 0), getBoth(1, 2)}, ""},
		"partial transaction":    {[]cacheOp{maybeBoth, getBoth(1, 0)}, illegal},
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
