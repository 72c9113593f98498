package controller

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func setClientQuotas(b *metadata.Builder, list []metadata.QuotaChange) []metadata.ItemResult {
	items := make([]metadata.ItemResult, len(list))
	for i := range list {
		items[i].Err = setClientQuota(b, &list[i])
	}
	return items
}

// setClientQuota updates one entity's quota. If a rate appears twice, the last value wins.
func setClientQuota(b *metadata.Builder, c *metadata.QuotaChange) error {
	m := b.Current()
	if m.Tenant(c.Entity.Tenant) == nil {
		return errcode.Newf(errcode.PolicyViolation, "tenant %q does not exist", c.Entity.Tenant)
	}
	if err := checkQuotaEntity(&c.Entity); err != nil {
		return err
	}
	next := metadata.ClientQuota{Entity: c.Entity}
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
	if old == nil && next.Producer|next.Consumer != 0 && len(existing.List()) >= metadata.MaxClientQuotas {
		return errcode.Newf(errcode.PolicyViolation, "the tenant has reached its limit of %d client quotas",
			metadata.MaxClientQuotas)
	}
	if old == nil && next.Producer|next.Consumer != 0 && m.QuotaCount() >= metadata.MaxQuotas {
		return errcode.Newf(errcode.PolicyViolation, "the cluster has reached its limit of %d client quotas",
			metadata.MaxQuotas)
	}
	b.PutQuota(next)
	return nil
}

func checkQuotaEntity(e *metadata.QuotaEntity) error {
	if e.User.Kind == metadata.QuotaAny && e.Client.Kind == metadata.QuotaAny {
		return errcode.Newf(errcode.InvalidRequest, "quota entity must include a user or a client ID")
	}
	for _, n := range [...]metadata.QuotaName{e.User, e.Client} {
		switch {
		case n.Kind > metadata.QuotaNamed || n.Kind != metadata.QuotaNamed && n.Name != "":
			return errcode.Newf(errcode.Internal, "invalid quota name of kind %d", n.Kind) // a bug in the proposer
		case n.Kind == metadata.QuotaNamed && n.Name == "":
			return errcode.Newf(errcode.InvalidRequest,
				"quota user or client ID must not be empty; use null for the default")
		case len(n.Name) > metadata.MaxQuotaNameLength:
			return errcode.Newf(errcode.InvalidRequest, "quota user or client ID exceeds %d bytes",
				metadata.MaxQuotaNameLength)
		}
	}
	return nil
}

func checkQuotaRate(r metadata.RateChange) error {
	switch {
	case r.Rate != metadata.ProducerByteRate && r.Rate != metadata.ConsumerByteRate:
		return errcode.Newf(errcode.Internal, "unknown quota rate %d", r.Rate)
	case r.Value < 0:
		return errcode.Newf(errcode.InvalidRequest, "quota %s must be greater than 0", r.Rate)
	}
	return nil
}
