package controller

import (
	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func setGroupConfig(b *metadata.Builder, cmd metadata.SetGroupConfig) error {
	m := b.Current()
	c, err := cmd.Resolve(m)
	if err != nil {
		return err
	}
	growth := c.Bytes()
	if old := c.In(m); old.IsSet() {
		growth -= old.Bytes()
	}
	if c.IsSet() && growth > 0 && m.RuleBytes()+growth > metadata.MaxRuleBytes {
		return errcode.Newf(errcode.LimitExceeded, "no space for more group configs; delete unused ones")
	}
	b.PutGroupConfig(c)
	return nil
}

func encodeGroupConfig(c *metadata.GroupConfig) *metadatapb.GroupConfig {
	return &metadatapb.GroupConfig{
		Tenant: c.Tenant, Group: c.Group, Owner: c.Owner, Topic: c.Topic[:], Values: c.Values,
	}
}

func (a *deltaApplier) groupConfigs(d *metadatapb.Delta) {
	topicOf := func(c *metadatapb.GroupConfig) (id ids.TopicID) {
		a.check(copy(id[:], c.Topic) == len(id), "invalid topic ID in a group config")
		return id
	}
	for _, c := range d.RemovedGroupConfigs {
		a.b.PutGroupConfig(&metadata.GroupConfig{Tenant: c.Tenant, Topic: topicOf(c), Group: c.Group})
	}
	for _, c := range d.GroupConfigs {
		a.b.PutGroupConfig(&metadata.GroupConfig{
			Tenant: c.Tenant, Group: c.Group, Owner: c.Owner, Topic: topicOf(c), Values: c.Values,
		})
	}
}
