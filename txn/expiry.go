package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/replica/projection"
)

const (
	// minIdleTime protects an ID from expiring early. Its producer may be between two transactions, or may still ask for
	// the outcome of the last one.
	minIdleTime = time.Hour
	// expiryBatchDivisor gives the part of an account's limit that one scan frees, so that scans are rare.
	expiryBatchDivisor = 128
	// rescanDelay follows a scan that found less than a batch. A flood of new IDs would otherwise cause one scan each.
	rescanDelay = time.Second
	// An account that a load leaves with less than 1/fullDivisor of its limit is full. Up to 1/spareDivisor more is freed.
	fullDivisor, spareDivisor = 32, 8
	// warnPercent is the use of an account at which status warns. New IDs may use 75 percent.
	warnPercent = 60
	maxWarnings = 3
)

// needsSpaceError asks the caller to make space in an account, and to repeat the transition.
type needsSpaceError struct {
	owner   budget.Owner
	account *budget.Budget // nil if there is no limit to check
	bytes   int64
	spare   int64 // further bytes to free if there are enough idle IDs
	// isNew makes the ID leave a quarter of the account free, so that an application that keeps creating IDs stops neither
	// the user's existing producers nor its groups.
	isNew bool
}

func (needsSpaceError) Error() string { return "the account is too full for the transactional ID" }

// missing returns the bytes that must be freed, or at most 0 if the ID fits.
func (e needsSpaceError) missing() int64 {
	if e.account == nil {
		return 0
	}
	overLimit := e.bytes - e.account.Available()
	if !e.isNew {
		return overLimit
	}
	// The last quarter may be in use already, as when another user has grown. A new ID then only has to replace an old
	// one, so that a brief shortage does not expire many.
	return max(overLimit, min(e.bytes, overLimit+e.account.Limit()/4))
}

// earlyExpiry expires a user's idle IDs before Options.IDExpiry, to make space for its new ones. An account spans all
// shards on the node, so this works across them. See docs/guides/transactions.md.
type earlyExpiry struct {
	c *Coordinator

	scanMu sync.Mutex // allows one scan at a time; acquired before the lock of any shard

	mu    sync.Mutex // a leaf lock
	scans map[budget.Owner]lastScan
}

// lastScan describes the recent scans for one account.
type lastScan struct {
	retryAt   time.Time
	expiredAt time.Time     // when IDs last expired early
	age       time.Duration // of the youngest of them
}

// expiring reports whether age still describes the account. It does not once no ID has expired for as long.
func (s lastScan) expiring() bool { return time.Since(s.expiredAt) < s.age }

// idleID is an ID that may expire early.
type idleID struct {
	entry     *entry // may be read only under the lock of its shard
	shard     *shard
	reused    bool
	updatedAt int64
	bytes     int64
}

// makeSpace expires idle IDs of need's owner, and reports whether this call has freed all the bytes that were missing.
// It returns false, without a scan, if the ID fits by now or the owner was scanned in vain within rescanDelay.
func (x *earlyExpiry) makeSpace(need needsSpaceError) (freed bool) {
	x.scanMu.Lock()
	defer x.scanMu.Unlock()
	missing := need.missing()
	if missing <= 0 {
		return false // another request has made space
	}
	x.mu.Lock()
	scan := x.scans[need.owner]
	x.mu.Unlock()
	if time.Now().Before(scan.retryAt) {
		return false
	}

	// A scan visits every ID on the node, so free enough for the next requests too.
	extraBytes := max(need.account.Limit()/expiryBatchDivisor, need.spare)
	victims, victimBytes := selectVictims(x.idleIDs(need.owner), missing, extraBytes)
	if victimBytes < missing+extraBytes {
		// Too few IDs are idle, so an immediate scan would find nothing more.
		scan.retryAt = time.Now().Add(rescanDelay)
	}
	age, freedBytes := x.expire(victims)
	if freedBytes > 0 { // otherwise age is only Options.IDExpiry, which would hide a recent early expiry from status
		scan.expiredAt, scan.age = time.Now(), age
	}
	x.mu.Lock()
	// Forget the scans that neither delay another nor appear in status, so that the map stays small.
	maps.DeleteFunc(x.scans, func(_ budget.Owner, s lastScan) bool { return !s.expiring() && time.Now().After(s.retryAt) })
	x.scans[need.owner] = scan
	x.mu.Unlock()
	return freedBytes >= missing
}

// makeSpaceAfterLoad expires IDs of those accounts that a load has filled. A load ignores their limits, so it can take
// the memory that new IDs leave for the user's groups. It retries until all loaded IDs have had time to become idle.
func (x *earlyExpiry) makeSpaceAfterLoad(ctx context.Context, accounts []*budget.Budget) {
	const maxDelay = time.Minute
	needOf := func(a *budget.Budget) needsSpaceError {
		limit := a.Limit()
		return needsSpaceError{owner: a.Owner(), account: a, bytes: limit / fullDivisor, spare: limit / spareDivisor}
	}
	end := time.Now().Add(minIdleTime + maxDelay)
	for delay := rescanDelay; len(accounts) > 0 && time.Now().Before(end); delay = min(2*delay, maxDelay) {
		if await.Sleep(ctx, delay) != nil {
			return
		}
		accounts = slices.DeleteFunc(accounts, func(a *budget.Budget) bool { return a == nil || needOf(a).missing() <= 0 })
		// A shard that is still loading may have the IDs that must expire first.
		if len(accounts) > 0 && !errors.Is(x.c.shards.Each(func(*shard, *projection.Tx) {}), projection.ErrLoading) {
			for _, a := range accounts {
				x.makeSpace(needOf(a))
			}
		}
	}
}

// idleIDs returns the IDs of owner that may expire early.
func (x *earlyExpiry) idleIDs(owner budget.Owner) (idle []idleID) {
	x.c.shards.EachLoaded(func(s *shard, tx *projection.Tx) {
		idleSince := tx.Now().Add(-minIdleTime).UnixMilli()
		// shard.expiries has no ID with an open transaction, whose outcome the partitions still need.
		for e := range s.expiries.All() {
			if e.owner() == owner && e.UpdatedAt <= idleSince {
				idle = append(idle, idleID{e, s, e.reused(), e.UpdatedAt, e.bytes})
			}
		}
	})
	return idle
}

// selectVictims returns the IDs that free the bytes needed, and up to extra more. Those that were used once come first,
// and the oldest first among them. It returns none if all of them would not suffice.
func selectVictims(idle []idleID, needed, extra int64) (victims []idleID, bytes int64) {
	slices.SortFunc(idle, func(a, b idleID) int {
		switch {
		case a.reused == b.reused:
			return cmp.Compare(a.updatedAt, b.updatedAt)
		case b.reused:
			return -1
		default:
			return 1
		}
	})
	for i, id := range idle {
		// An application is likely to return to a reused ID, so the extra bytes are no reason to start on those.
		firstReused := i > 0 && id.reused && !idle[i-1].reused
		if bytes >= needed+extra || bytes >= needed && firstReused {
			return idle[:i], bytes
		}
		bytes += id.bytes
	}
	if bytes < needed {
		return nil, 0
	}
	return idle, bytes
}

// expire deletes the victims, and returns the age of the youngest and the bytes that it has freed.
func (x *earlyExpiry) expire(victims []idleID) (youngest time.Duration, bytes int64) {
	youngest = x.c.opts.IDExpiry
	x.c.shards.EachLoaded(func(s *shard, tx *projection.Tx) {
		for _, v := range victims {
			// The shard was unlocked after the scan, so the ID may have been used or deleted since.
			if e := v.entry; v.shard == s && s.entries[e.key] == e && e.UpdatedAt == v.updatedAt && !e.State.open() {
				youngest, bytes = min(youngest, tx.Now().Sub(time.UnixMilli(e.UpdatedAt))), bytes+e.bytes
				x.c.metrics.expiredEarly.Inc()
				s.delete(tx, e)
				tx.Split()
			}
		}
	})
	return youngest, bytes
}

// age returns the idle time after which the IDs of the selected accounts currently expire.
func (x *earlyExpiry) age(selects func(budget.Owner) bool) time.Duration {
	x.mu.Lock()
	defer x.mu.Unlock()
	age := x.c.opts.IDExpiry
	for owner, scan := range x.scans {
		if selects(owner) && scan.expiring() {
			age = min(age, scan.age)
		}
	}
	return age
}

// Warnings describes the users whose IDs on this node expire early, or will soon.
func (c *Coordinator) Warnings() (warnings []string) {
	counts := map[*budget.Budget]int64{}
	c.shards.EachLoaded(func(s *shard, _ *projection.Tx) {
		for account, n := range s.counts {
			counts[account] += n
		}
	})
	for account, n := range counts {
		// If the IDs are a small part of the account, expiring them would not free much.
		if account != nil && account.Used() >= account.Limit()/100*warnPercent && n*entryBytes >= account.Used()/4 {
			warnings = append(warnings, c.describeFullAccount(account, n))
		}
	}
	slices.Sort(warnings)
	return warnings[:min(len(warnings), maxWarnings)]
}

func (c *Coordinator) describeFullAccount(account *budget.Budget, count int64) string {
	owner := account.Owner()
	who := "tenant " + owner.Tenant
	if owner.User != "" {
		who = fmt.Sprintf("%q of %s", owner.User, who)
	}
	effect := "those that are idle for an hour may soon expire"
	if age := c.expiry.age(func(o budget.Owner) bool { return o == owner }); age < c.opts.IDExpiry {
		effect = fmt.Sprintf("its idle ones expire after %.0f hours instead of %.0f", age.Hours(), c.opts.IDExpiry.Hours())
	}
	return fmt.Sprintf("%s has %d transactional IDs in its share of committed_offsets, so %s, and an older savepoint of "+
		"Flink may not restore; reuse transactional IDs, raise memory_budget_bytes, or see "+
		"felixctl usage release --transactional-ids", who, count, effect)
}
