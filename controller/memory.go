package controller

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Estimated memory use, in bytes.
const (
	shardMemoryBytes  = 2 << 10 // includes the broker's state for the open shard
	objectMemoryBytes = 1 << 10 // a tenant, namespace, topic, cache or client quota
	ruleMemoryBytes   = 128     // excludes the rule's text

	// includedConfigBytes is the part of objectMemoryBytes that covers a topic's configs. It lets an operator set a
	// config such as retention.ms while the share is full.
	includedConfigBytes = 256
)

var errMemoryFull = errcode.New(errcode.PolicyViolation,
	"the metadata would exceed its share of the memory budget: delete unused topics or raise memory_budget_bytes")

// memoryBytes estimates the memory that a node needs to serve m.
func memoryBytes(m *metadata.Image) int64 {
	objects := len(m.Tenants()) + m.NamespaceCount() + m.TopicCount() + m.CacheCount() + m.QuotaCount()
	configBytes := max(m.OverrideBytes()-m.TopicCount()*includedConfigBytes, 0)
	return int64(m.PartitionCount())*shardMemoryBytes + int64(objects)*objectMemoryBytes +
		int64(m.PolicyCount()+m.GroupingCount())*ruleMemoryBytes + int64(m.RuleBytes()+configBytes)
}

// applyWithinBudget applies cmd to a scratch state, and undoes it if it grows the metadata beyond the memory budget.
func (c *Controller) applyWithinBudget(scratch *state, position uint64, cmd metadata.Command) metadata.Result {
	before := scratch.image
	res := scratch.apply(position, cmd)
	if bytes := memoryBytes(scratch.image); bytes > memoryBytes(before) && !c.memory.Admit(bytes-memoryBytes(c.Image())) {
		scratch.image = before
		return metadata.Result{Err: errMemoryFull}
	}
	return res
}
