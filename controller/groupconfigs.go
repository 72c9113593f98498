package controller

import (
	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

func setGroupConfig(b *cluster.Builder, cmd cluster.SetGroupConfig) error {
	m := b.Current()
	c, err := cmd.Resolve(m)
	if err != nil {
		return err
	}
	if c.IsSet() && !m.GroupConfig(c.Tenant, c.Group).IsSet() && m.RuleBytes()+c.Bytes() > cluster.MaxRuleBytes {
		return errcode.Newf(errcode.LimitExceeded, "no space for more group configs; delete unused ones")
	}
	b.PutGroupConfig(c)
	return nil
}

func encodeGroupConfig(c *cluster.GroupConfig) *metadatapb.GroupConfig {
	return &metadatapb.GroupConfig{
		Tenant: c.Tenant, Group: c.Group,
		SessionTimeoutMs: c.SessionTimeoutMs, HeartbeatIntervalMs: c.HeartbeatIntervalMs,
	}
}

func (a *deltaApplier) groupConfigs(d *metadatapb.Delta) {
	for _, c := range d.RemovedGroupConfigs {
		a.b.PutGroupConfig(&cluster.GroupConfig{Tenant: c.Tenant, Group: c.Group})
	}
	for _, c := range d.GroupConfigs {
		a.b.PutGroupConfig(&cluster.GroupConfig{
			Tenant: c.Tenant, Group: c.Group,
			SessionTimeoutMs: c.SessionTimeoutMs, HeartbeatIntervalMs: c.HeartbeatIntervalMs,
		})
	}
}
