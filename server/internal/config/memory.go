package config

import (
	"fmt"
	"strconv"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/felixlog/felix/internal/budget"
)

const (
	minMemoryBudget = 16 * mib
	// fallbackMemoryBudget is the default if the size of the machine's memory is unknown.
	fallbackMemoryBudget = gib
	// tailDivisor is the ratio of a large memory budget to the default size of the tail cache.
	tailDivisor = 128
	// maxDefaultTailBytes limits that default. A reader that lags by more is served from the page cache.
	maxDefaultTailBytes = 256 * mib
)

// bindMemoryBudget binds memory_budget_bytes, which is a size or "auto".
func bindMemoryBudget(c *Config) binding {
	b := bindBytes(&c.MemoryBudgetBytes, minMemoryBudget, budget.Unlimited)
	setBytes := b.set
	b.set = func(text string) error {
		if text == "auto" {
			text = strconv.FormatUint(autoMemoryBudget(memlimit.FromCgroup, memlimit.FromSystem), 10)
		}
		return setBytes(text)
	}
	return b
}

// autoMemoryBudget returns the default budget. The process can use twice its budget, which must fit in the cgroup and
// leave half of the machine for the page cache.
func autoMemoryBudget(cgroup, machine memlimit.Provider) uint64 {
	bytes := uint64(fallbackMemoryBudget)
	if total, err := machine(); err == nil {
		bytes = total / 4
	}
	if limit, err := cgroup(); err == nil {
		bytes = min(bytes, limit/2)
	}
	return max(bytes/mib*mib, minMemoryBudget)
}

// fitMemoryBudget caps the default kafka.max_request_bytes at an eighth of the memory budget, and sizes the default
// tail cache. It also warns if that cache is configured to be larger than even an idle node allows.
func (l *Loaded) fitMemoryBudget() {
	c := &l.Config
	if l.Origins["kafka.max_request_bytes"] == "default" {
		c.Kafka.MaxRequestBytes = min(c.Kafka.MaxRequestBytes, c.MemoryBudgetBytes/8)
	}
	if l.Origins["storage.hot_tail_bytes"] == "default" {
		c.Storage.HotTailBytes = max(c.Storage.HotTailBytes, min(c.MemoryBudgetBytes/tailDivisor, maxDefaultTailBytes))
		if c.Cluster.Enabled() {
			c.Storage.HotTailBytes *= 2 // the cache also holds the batches that have not been sent to followers yet
		}
	}
	limit := budget.NewNode(c.MemoryBudgetBytes).Share(budget.TailCache).Limit()
	if c.Storage.HotTailBytes > limit && l.Origins["storage.hot_tail_bytes"] != "default" {
		l.Warnings = append(l.Warnings, fmt.Sprintf(
			"storage.hot_tail_bytes is lowered to at most %d by the memory budget: raise memory_budget_bytes", limit,
		))
	}
}
