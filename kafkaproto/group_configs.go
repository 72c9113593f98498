package kafkaproto

import (
	"cmp"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// configSourceGroup is Kafka's DYNAMIC_GROUP_CONFIG.
const configSourceGroup kmsg.ConfigSource = 8

func (c *call) alterGroupConfig(r *resourceChange, replace, validateOnly bool) error {
	if err := cmp.Or(r.validate(), c.stopped()); err != nil {
		return err
	}
	c.group = r.name
	ctx, cancel := c.adminContext(0)
	defer cancel()
	return c.admin().AlterGroupConfig(ctx, c.caller(),
		metadata.SetGroupConfig{Group: r.name, Changes: r.changes, Replace: replace}, validateOnly)
}

func (d *configDescriber) describeGroup(
	requested *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) error {
	key, err := d.c.authorizeGroup(requested.ResourceName, broker.GroupDescribeConfigs)
	if err != nil {
		return err
	}
	for _, s := range d.image.GroupConfig(key.Tenant, key.Group).Settings() {
		if !configRequested(requested.ConfigNames, s.Name) {
			continue
		}
		synonyms := []configSynonym{
			{Name: s.Name, Value: new(strconv.Itoa(int(*s.Value))), Source: configSourceGroup},
			{Name: "group." + s.Name, Value: new(strconv.Itoa(int(s.Default))), Source: kmsg.ConfigSourceDefaultConfig},
		}
		cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
		if cfg.IsDefault = *s.Value == 0; cfg.IsDefault {
			synonyms = synonyms[1:]
		}
		cfg.Name, cfg.Value, cfg.Source = s.Name, synonyms[0].Value, synonyms[0].Source
		if d.synonyms {
			cfg.ConfigSynonyms = synonyms
		}
		d.setTypeAndDoc(&cfg, kafkaconfig.TypeInt, s.Doc)
		out.Configs = append(out.Configs, cfg)
	}
	return nil
}
