package controller

import (
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

func setClientQuotas(b *cluster.Builder, list []cluster.QuotaChange) []cluster.ItemResult {
	items := make([]cluster.ItemResult, len(list))
	for i := range list {
		items[i].Err = setClientQuota(b, &list[i])
	}
	return items
}

// setClientQuota updates one entity's quota. If a rate appears twice, the last value wins.
func setClientQuota(b *cluster.Builder, c *cluster.QuotaChange) error {
	m := b.Current()
	if m.Tenant(c.Entity.Tenant) == nil {
		return errcode.Newf(errcode.PolicyViolation, "tenant %q does not exist", c.Entity.Tenant)
	}
	if err := checkQuotaEntity(&c.Entity); err != nil {
		return err
	}
	next := cluster.ClientQuota{Entity: c.Entity}
	existing := m.Quotas(c.Entity.Tenant)
	old := existing.Get(c.Entity.User, c.Entity.Client)
	if old != nil {
		next = *old
	}
	for _, r := range c.Rates {
		if err := checkQuotaRate(r); err != nil {
			return err
		}
		next.SetRate(r.Rate, r.Value)
	}
	if old == nil && next.Producer|next.Consumer != 0 && len(existing.List()) >= cluster.MaxClientQuotas {
		return errcode.Newf(errcode.PolicyViolation, "the tenant has reached its limit of %d client quotas",
			cluster.MaxClientQuotas)
	}
	if old == nil && next.Producer|next.Consumer != 0 && m.QuotaCount() >= cluster.MaxQuotas {
		return errcode.Newf(errcode.PolicyViolation, "the cluster has reached its limit of %d client quotas",
			cluster.MaxQuotas)
	}
	b.PutQuota(next)
	return nil
}

func checkQuotaEntity(e *cluster.QuotaEntity) error {
	if e.User.Kind == cluster.QuotaAny && e.Client.Kind == cluster.QuotaAny {
		return errcode.Newf(errcode.InvalidRequest, "quota entity must include a user or a client ID")
	}
	for _, n := range [...]cluster.QuotaName{e.User, e.Client} {
		switch {
		case n.Kind > cluster.QuotaNamed || n.Kind != cluster.QuotaNamed && n.Name != "":
			return errcode.Newf(errcode.Internal, "invalid quota name of kind %d", n.Kind) // a bug in the proposer
		case n.Kind == cluster.QuotaNamed && n.Name == "":
			return errcode.Newf(errcode.InvalidRequest,
				"quota user or client ID must not be empty; use null for the default")
		case len(n.Name) > cluster.MaxQuotaNameLength:
			return errcode.Newf(errcode.InvalidRequest, "quota user or client ID exceeds %d bytes",
				cluster.MaxQuotaNameLength)
		}
	}
	return nil
}

func checkQuotaRate(r cluster.RateChange) error {
	switch {
	case r.Rate != cluster.ProducerByteRate && r.Rate != cluster.ConsumerByteRate:
		return errcode.Newf(errcode.Internal, "unknown quota rate %d", r.Rate)
	case r.Value < 0:
		return errcode.Newf(errcode.InvalidRequest, "quota %s must be greater than 0", r.Rate)
	}
	return nil
}
