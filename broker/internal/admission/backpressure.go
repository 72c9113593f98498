package admission

import (
	"cmp"
	"math"
	"time"

	"github.com/felixlog/felix/internal/list"
)

// maxUnblockScan limits how many tenants, and queues per tenant, are checked for blocked requests after each write.
// The lists rotate, so the others are checked first next time.
const maxUnblockScan = 4

// isLightLocked reports whether r is within its user's equal part of the tenant's guaranteed share. It then need not
// wait for the tenant's other users, who may have taken all of that share and borrowed more.
func (s *Scheduler) isLightLocked(r *Request) bool {
	users := r.Queue.tenant.byUser
	own, parts := users[r.User], len(users)+1
	return own.requests < s.opts.TenantDepth/parts && own.bytes+r.Bytes <= s.opts.TenantBytes/int64(parts)
}

// mayOvertakeLocked reports whether r can be queued ahead of the blocked requests of other users. Only the requests of
// one user have an order.
func (s *Scheduler) mayOvertakeLocked(r *Request) bool {
	return r.Queue.tenant.blockedUsers[r.User] == 0 && s.isLightLocked(r)
}

func (t *tenant) add(user string, requests int, bytes int64) {
	t.queued += requests
	t.bytes.Charge(bytes)
	if u := t.byUser[user]; u.requests+requests == 0 {
		delete(t.byUser, user)
	} else {
		t.byUser[user] = usage{u.requests + requests, u.bytes + bytes}
	}
}

// fitsLocked reports whether there is capacity to queue r. A tenant can always use its guaranteed share, and can queue
// one request of any size if it has none queued. Beyond that it borrows from the Workers * TenantDepth shared slots,
// of which the last TenantDepth are kept in reserve.
func (s *Scheduler) fitsLocked(r *Request) bool {
	t := r.Queue.tenant
	if s.isLightLocked(r) {
		return true
	}
	if t.queued >= s.opts.TenantDepth && s.queued >= (s.opts.Workers-1)*s.opts.TenantDepth {
		return false
	}
	return t.queued == 0 || t.bytes.Used()+r.Bytes <= t.bytes.Limit() || r.Bytes <= s.opts.Memory.Available()
}

// enqueueLocked charges r to its tenant's capacity and appends it to its queue.
func (s *Scheduler) enqueueLocked(r *Request) {
	q := r.Queue
	s.queued++
	q.tenant.add(r.User, 1, r.Bytes)
	q.flow.pending++
	q.queued.PushBack(r, &r.node)
	s.markRunnableLocked(q)
}

// releaseLocked frees the capacity of one of t's requests and admits blocked requests, starting with t's own.
func (s *Scheduler) releaseLocked(t *tenant, user string, bytes int64) {
	s.queued--
	t.add(user, -1, -bytes)
	s.admitTenantLocked(t, maxUnblockScan)
	s.admitBlockedLocked(maxUnblockScan)
}

// admitBlockedLocked queues the blocked requests that now fit, checking up to limit tenants and queues per tenant.
func (s *Scheduler) admitBlockedLocked(limit int) {
	for range min(limit, s.blocked.Len()) {
		t := s.blocked.Front()
		s.blocked.MoveToBack(&t.blockedNode)
		s.admitTenantLocked(t, limit)
	}
}

// admitTenantLocked queues t's blocked requests in order while capacity and quota allow, checking up to limit queues.
func (s *Scheduler) admitTenantLocked(t *tenant, limit int) {
	for range min(limit, t.blocked.Len()) {
		q := t.blocked.Front()
		t.blocked.MoveToBack(&q.blockedNode)
		for r := range q.blocked.All() {
			if throttle := r.Job.ChargeQuota(); throttle > 0 {
				s.wakeByLocked(s.opts.Now().Add(throttle))
				break
			}
			if !s.fitsLocked(r) {
				break
			}
			s.unblockLocked(r)
			s.enqueueLocked(r)
		}
	}
}

// blockLocked appends r to its queue's blocked list and starts its timeout, if it has one.
func (s *Scheduler) blockLocked(r *Request) {
	q, t := r.Queue, r.Queue.tenant
	q.blocked.PushBack(r, &r.node)
	t.blockedUsers[r.User]++
	if !q.blockedNode.Linked() {
		t.blocked.PushBack(q, &q.blockedNode)
	}
	if !t.blockedNode.Linked() {
		s.blocked.PushBack(t, &t.blockedNode)
	}
	if r.WhenFull == BlockWithTimeout {
		s.timeouts.Set(r, &r.timeout, cmp.Or(r.Arrived, s.opts.Now()).Add(s.opts.BlockTimeout))
		s.wakeByLocked(s.timeouts.Next())
	}
}

// unblockLocked removes r from its queue's blocked list and cancels its timeout.
func (s *Scheduler) unblockLocked(r *Request) {
	q, t := r.Queue, r.Queue.tenant
	q.blocked.Remove(&r.node)
	if t.blockedUsers[r.User]--; t.blockedUsers[r.User] == 0 {
		delete(t.blockedUsers, r.User)
	}
	s.timeouts.Remove(&r.timeout)
	if q.blocked.Len() == 0 {
		t.blocked.Remove(&q.blockedNode)
	}
	if t.blocked.Len() == 0 {
		s.blocked.Remove(&t.blockedNode)
	}
}

// wakeByLocked ensures that the timer fires no later than at. It ignores the zero time.
func (s *Scheduler) wakeByLocked(at time.Time) {
	if s.closed || at.IsZero() || !s.timerAt.IsZero() && !s.timerAt.After(at) {
		return
	}
	s.timerAt = at
	if d := max(at.Sub(s.opts.Now()), time.Millisecond); s.timer == nil {
		s.timer = time.AfterFunc(d, s.onTimer)
	} else {
		s.timer.Reset(d)
	}
}

// onTimer rejects the blocked requests that have timed out and admits those that can now be queued.
func (s *Scheduler) onTimer() {
	var expired list.List[Request]
	s.mu.Lock()
	s.timerAt = time.Time{}
	now := s.opts.Now()
	for r := s.timeouts.PopExpired(now); r != nil; r = s.timeouts.PopExpired(now) {
		s.unblockLocked(r)
		expired.PushBack(r, &r.node)
	}
	s.admitBlockedLocked(math.MaxInt)
	s.wakeByLocked(s.timeouts.Next())
	s.startWorkersLocked()
	s.mu.Unlock()
	rejectAll(&expired, Full)
}
