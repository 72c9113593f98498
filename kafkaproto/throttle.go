package kafkaproto

import (
	"math/rand/v2"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

const (
	// toleratedDebt is the quota debt up to which a Produce request is written immediately.
	toleratedDebt = time.Second
	// maxQuotaWait is how long a Produce request may wait for a quota. Together with maxThrottle it is below the usual
	// request timeout of 30 s, so the quota is not spent on requests that the client has abandoned.
	maxQuotaWait = 20 * time.Second
	// maxReportedThrottle caps throttle_time_ms, so that a paused client notices when its quota is raised.
	maxReportedThrottle = time.Minute
	// fetchQuotaSeconds limits a Fetch response to this many seconds' worth of the client's quota.
	fetchQuotaSeconds = 2
)

var errOverQuota = errcode.New(errcode.ThrottlingQuotaExceeded, "not written: the producer is over its quota")

// quotaDebt returns the time until the client and its tenant, or p.namespace if set, are within their quotas.
func (p *produceOp) quotaDebt(c *call) time.Duration {
	caller, backend := c.caller(), p.srv.backend
	debt := backend.PublishDebt(metadata.Scope{Tenant: caller.Tenant, Namespace: p.namespace})
	if p.image.Quotas(caller.Tenant) != nil {
		debt = max(debt, backend.ChargeClientQuota(caller, unsafeString(c.clientID), metadata.ProducerByteRate, 0))
	}
	return debt
}

// awaitQuota blocks while the client or its tenant is over its produce quota, or returns errOverQuota if that would
// take too long. Muting a connection cannot enforce a quota, because the client can open more. A request with acks=0
// cannot be retried, so it waits without a time limit.
func (p *produceOp) awaitQuota(c *call) error {
	debt := p.quotaDebt(c)
	if debt <= toleratedDebt {
		return nil
	}
	if p.needsSync { // do not delay the batches that this request has already appended
		p.commit()
		p.needsSync = false
	}
	c.conn.uncork()
	in, deadline := &c.conn.in, time.Now()
	// Do not hold request memory while waiting, because other clients need it.
	if delayed, bytes := c.conn.memory.Load().delayed, in.memory.Bytes(); delayed.TryAcquire(bytes) {
		p.srv.requestMemory.Release(&in.memory)
		defer delayed.Release(bytes)
		deadline = deadline.Add(maxQuotaWait)
	}
	for ; debt > toleratedDebt; debt = p.quotaDebt(c) {
		// Jitter wakes the waiting connections one at a time, in random order.
		pause := min(debt, maxThrottle) - rand.N(toleratedDebt)
		if p.acks != 0 && debt > time.Until(deadline) || await.Sleep(p.srv.serving, pause) != nil || c.conn.closed.Load() {
			p.throttleMs = throttleMillis(debt)
			return errOverQuota
		}
		if !in.deadline.IsZero() {
			in.deadline = in.deadline.Add(pause)
		}
	}
	p.image, p.started = c.image(), time.Now()
	return nil
}

// awaitNamespaceQuota is like awaitQuota for the namespace of t. Consecutive batches of one namespace share the result.
func (p *produceOp) awaitNamespaceQuota(c *call, t *metadata.Topic) error {
	if p.namespace != t.Namespace {
		p.namespace, p.namespaceErr = t.Namespace, nil
		if n := p.image.Namespace(t.Tenant, t.Namespace); n != nil && n.Quota.LimitsRate() {
			p.namespaceErr = p.awaitQuota(c)
		}
	}
	return p.namespaceErr
}

// limitBytes caps maxBytes at the bytes that the client's fetch quota allows in fetchQuotaSeconds, so that one
// response does not cause a long throttle time.
func (q *fetchQuota) limitBytes(image *metadata.Image, maxBytes int) int {
	found := image.Quotas(q.caller.Tenant).Find(metadata.ConsumerByteRate, q.caller.UserName(), q.client)
	if found == nil || found.Consumer > int64(maxBytes/fetchQuotaSeconds) {
		return maxBytes
	}
	return int(found.Consumer) * fetchQuotaSeconds
}
