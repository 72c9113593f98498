package controller

import (
	"slices"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

// chargeMemory updates the node's memory accounts, which must match the holdings of from, to those of to.
func (c *Controller) chargeMemory(from, to *metadata.Image) {
	if c.memory == nil {
		return
	}
	put, removed := metadata.DiffHoldings(from, to)
	// A charge to a user also reaches its tenant, so all users come first and the tenant gets the remainder.
	changed := slices.Concat(put, removed)
	slices.SortFunc(changed, func(a, b *metadata.Holding) int { return len(b.User) - len(a.User) })
	for _, h := range changed {
		owner, bytes := budget.Owner{Tenant: h.Tenant, User: h.User}, to.FootprintOf(h.Tenant, h.User)[metadata.MemoryBytes]
		account := c.memory.For(owner)
		account.Charge(bytes - account.Used())
		if c.accounts[owner] = account; bytes == 0 {
			delete(c.accounts, owner)
		}
	}
}

// memoryShare returns the limit that admission applies to the metadata of o at present.
func (c *Controller) memoryShare(o budget.Owner) int64 {
	m, l := c.Image(), sharedLimit{measure: metadata.MemoryBytes, capacity: c.memory.Limit()}
	u := usage{m.Footprint(), m.FootprintOf(o.Tenant, ""), m.FootprintOf(o.Tenant, o.User)}
	tenantLimit, userLimit := l.shares(&u)
	if o.User == "" {
		return max(tenantLimit, 0)
	}
	return max(userLimit, 0)
}
