package controller

import (
	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func setGroupConfig(b *metadata.Builder, cmd metadata.SetGroupConfig) error {
	c, err := cmd.Resolve(b.Current())
	if err != nil {
		return err
	}
	return putGroupConfig(b, c)
}

func copySettings(b *metadata.Builder, mirror *metadata.Mirror, s *metadata.SourceSettings) error {
	if err := b.Current().MetadataVersion().Require(metadata.MetadataV4, "copying settings"); err != nil {
		return err
	}
	c, _, err := s.Resolve(b.Current(), mirror)
	if c == nil || err != nil {
		return err
	}
	return putGroupConfig(b, c)
}

func putGroupConfig(b *metadata.Builder, c *metadata.GroupConfig) error {
	m, growth := b.Current(), c.Bytes()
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
