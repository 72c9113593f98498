package schemas

import (
	"crypto/sha256"
	"fmt"
	"sync"
	"time"
	"weak"
)

// responseReserve is the part of a request's time that a transitive check leaves for the response.
const responseReserve = time.Second

// passedCheck states that a submission is compatible with a stored schema. That never changes, because a stored schema
// and its references are immutable.
type passedCheck struct {
	submission [sha256.Size]byte // see submission.checkDigest
	// stored is the record itself, because an import can give its ID to another schema. It also separates the tenants.
	stored weak.Pointer[schema]
}

// checkCache lets a transitive check continue where an earlier request ran out of time. Parsed schemas are not cached
// instead, because the subjects that are slow to check are also those that would not fit in memory.
//
// It approximates LRU with two generations, each large enough for the longest check. It is limited to about 2 MiB, and
// is safe for concurrent use.
type checkCache struct {
	mu         sync.Mutex
	young, old map[passedCheck]bool
}

func (c *checkCache) has(k passedCheck) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.young[k] && c.old[k] {
		c.addLocked(k)
	}
	return c.young[k]
}

func (c *checkCache) add(k passedCheck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addLocked(k)
}

func (c *checkCache) addLocked(k passedCheck) {
	if c.young == nil || len(c.young) >= maxVersions {
		c.young, c.old = map[passedCheck]bool{}, c.young
	}
	c.young[k] = true
}

// checkDigest identifies all that a check in the given direction uses of s.
func (s *submission) checkDigest(direction string) (digest [sha256.Size]byte) {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%q %q %q %q %q", direction, s.Type, s.submitted, s.Text, s.sources) // a hash never fails
	h.Sum(digest[:0])
	return digest
}

// maxPausedChecks limits the checks that have released their worker, because each still holds a parsed schema.
const maxPausedChecks = 4

// pauseCheck is called between two versions of a transitive check. It lets the waiting requests go first, so that a
// long check does not stall producers. If the request is running out of time, it returns an error that clients retry.
func (c *call) pauseCheck(checked, total int) error {
	deadline, hasDeadline := c.ctx.Deadline()
	if c.ctx.Err() != nil || hasDeadline && time.Until(deadline) < responseReserve {
		return newError(codeBusy, "the registry has checked %d of %d versions so far: repeat the request to continue",
			checked, total)
	}
	defer c.service.pausedChecks.Add(-1)
	if c.service.pausedChecks.Add(1) > maxPausedChecks {
		return nil
	}
	c.worker.release()
	c.worker = c.service.workerFor(c.client.Tenant)
	return c.worker.acquire(c.ctx)
}
