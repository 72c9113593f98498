package serde

import (
	"context"
	"errors"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/stall"
	"github.com/felixlog/felix/schemas/format"
)

// The limits of a node that converts records for its users.
const (
	// MaxLoads limits the schemas that are fetched concurrently.
	MaxLoads = 4
	// MaxParsers limits the schemas that are parsed concurrently, to one for each of two tenants. A hostile schema can
	// take hundreds of megabytes meanwhile; see SECURITY.md.
	MaxParsers = 2
	// maxConversions limits the values that Subjects convert concurrently. A hostile one can take about 50 MiB.
	maxConversions = 4

	// MaxCachedBytes limits the estimated memory of cached schemas.
	MaxCachedBytes = 64 << 20
	// CacheTTL is the age at which a cached schema is fetched again.
	CacheTTL = 10 * time.Second

	// MaxLookups and MaxWait limit the work to load the schemas of one request. Binary values that start with a zero can
	// each appear to name another schema.
	MaxLookups = 256
	MaxWait    = 3 * time.Second

	// MaxPayloadBytes is the size of the largest key or value that is decoded.
	MaxPayloadBytes = 1 << 20
	// maxSchemaBytes limits a schema of a Subject, together with its references.
	maxSchemaBytes = 64 << 10
)

// ErrUnavailable is the only error of a Subject that a repeat may not have, unless a schema or a permission changes.
var ErrUnavailable = errors.New("the schema registry is busy or unavailable: try again")

// Slots holds a node's semaphores for work with schemas. They are fair between tenants and users: a tenant gets three
// quarters of the slots of each, and a user half.
type Slots struct {
	Loads, Parsers *budget.Pool
	// conversions is separate from Parsers, so that a slow parse does not stop the users of cached schemas.
	conversions *budget.Pool
}

// NewSlots returns the Slots of a node.
func NewSlots() *Slots {
	pool := func(n int64) *budget.Pool {
		never := stall.Policy{Window: MaxWait, MinBytes: 1} // a pool requires one, but no holder waits for its client
		return budget.NewPool(budget.New(n), budget.PoolOptions{TenantPercent: 75, Stall: never})
	}
	return &Slots{Loads: pool(MaxLoads), Parsers: pool(MaxParsers), conversions: pool(maxConversions)}
}

// Close waits for the goroutine that conversions may have started. Call it once no request is being served.
func (*Slots) Close() { format.StopPatternTimer() }

// acquire waits up to MaxWait for one of the slots.
func acquire(ctx context.Context, slots *budget.Pool, slot *budget.Reservation) error {
	if slots.TryAcquire(slot, 1) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, MaxWait)
	defer cancel()
	if slots.Acquire(ctx, slot, 1) != nil {
		return ErrUnavailable
	}
	return nil
}
