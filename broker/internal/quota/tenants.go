package quota

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// MaxBurst is the largest valid Config.Burst.
const MaxBurst = time.Hour

// Rate is a tenant's publish limit per second on this node. The two limits apply independently, and 0 means
// unlimited.
type Rate struct {
	Bytes    int64 // stored batch bytes
	Messages int64 // records
}

// Config holds the tenants' publish quotas. The zero value imposes no limits.
type Config struct {
	Default Rate            // applies to each tenant separately
	Tenants map[string]Rate // overrides Default, by tenant name
	Burst   time.Duration   // how much unused quota a tenant can accumulate
}

// Validate returns an error if a rate is negative or the burst is out of range.
func (q Config) Validate() error {
	if q.Burst < 0 || q.Burst > MaxBurst {
		return fmt.Errorf("broker: publish burst %v must be between 0 and %v", q.Burst, MaxBurst)
	}
	if q.Default.Bytes < 0 || q.Default.Messages < 0 {
		return errors.New("broker: publish rate must not be negative")
	}
	for tenant, r := range q.Tenants {
		if r.Bytes < 0 || r.Messages < 0 {
			return fmt.Errorf("broker: publish rate of tenant %q must not be negative", tenant)
		}
	}
	return nil
}

// Tenants holds the publish rate limiter of each tenant. Limiters are never removed, so recreating a topic does not
// clear a tenant's debt. Only operators create tenants, so their number stays small.
type Tenants struct {
	conf  Config
	now   func() time.Time
	start time.Time

	mu       sync.Mutex
	limiters map[string]*Limiter // guarded by mu
}

// NewTenants returns the limiters for conf, which must be valid.
func NewTenants(conf Config, now func() time.Time) *Tenants {
	return &Tenants{conf: conf, now: now, start: now(), limiters: map[string]*Limiter{}}
}

// Limiter returns the limiter shared by all of a tenant's shards, or nil if the tenant is unlimited. Throttled calls
// to Charge are counted in delayed.
func (q *Tenants) Limiter(tenant string, delayed prometheus.Counter) *Limiter {
	rate, own := q.conf.Tenants[tenant]
	if !own {
		rate = q.conf.Default
	}
	if rate == (Rate{}) {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.limiters[tenant]
	if b == nil {
		b = &Limiter{q: q, delayed: delayed}
		b.bytes.init(rate.Bytes, q.conf.Burst)
		b.messages.init(rate.Messages, q.conf.Burst)
		q.limiters[tenant] = b
	}
	return b
}

// Debt returns the time until a tenant is within its quota.
func (q *Tenants) Debt(tenant string) time.Duration {
	if q.conf.Default == (Rate{}) && q.conf.Tenants[tenant] == (Rate{}) {
		return 0
	}
	q.mu.Lock()
	b := q.limiters[tenant]
	q.mu.Unlock()
	return b.debt()
}

// debt returns the time until b, which may be nil, is within its rates.
func (b *Limiter) debt() time.Duration {
	if b == nil {
		return 0
	}
	now := b.q.now().Sub(b.q.start)
	return max(b.bytes.debt(now), b.messages.debt(now))
}

// Limiter limits the byte and message rates of one tenant or namespace. It is lock-free.
type Limiter struct {
	q               *Tenants
	bytes, messages bucket
	delayed         prometheus.Counter
}

// Charge records a batch that has already been written and returns how long to throttle the tenant, or 0.
func (b *Limiter) Charge(bytes, messages int) time.Duration {
	throttle := b.charge(bytes, messages)
	if throttle > 0 {
		b.delayed.Inc()
	}
	return throttle
}

func (b *Limiter) charge(bytes, messages int) time.Duration {
	now := b.q.now().Sub(b.q.start)
	return max(b.bytes.charge(now, bytes), b.messages.charge(now, messages))
}

// TryCharge charges a batch and returns 0 if the tenant is within its quota. Otherwise it charges nothing and returns
// the time to wait. A batch larger than the remaining quota is admitted and delays the next one.
func (b *Limiter) TryCharge(bytes, messages int) time.Duration {
	now := b.q.now().Sub(b.q.start)
	if over := b.bytes.tryCharge(now, bytes); over > 0 {
		return over
	}
	over := b.messages.tryCharge(now, messages)
	if over > 0 {
		b.bytes.refund(bytes)
	}
	return over
}

// Refund undoes a successful TryCharge.
func (b *Limiter) Refund(bytes, messages int) {
	b.bytes.refund(bytes)
	b.messages.refund(messages)
}
