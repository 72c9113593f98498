package kafkaproto

import (
	"cmp"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/metadata"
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
	config, node := d.image.GroupConfig(key.Tenant, key.Group), d.c.srv.queueDefaults()
	nodeDefaults := map[string]int{
		metadata.ShareDeliveryLimit: node.MaxAttempts, metadata.ShareMaxRecordLocks: node.MaxInFlight,
		metadata.ShareLockDurationMs: int(node.Visibility.Milliseconds()),
	}
	for _, s := range config.Settings() {
		if !configRequested(requested.ConfigNames, s.Name) {
			continue
		}
		value, def := config.Values[s.Name], s.Default
		if n, ok := nodeDefaults[s.Name]; ok {
			def = strconv.Itoa(n)
		}
		synonyms := []configSynonym{
			{Name: s.Name, Value: &value, Source: configSourceGroup},
			{Name: "group." + s.Name, Value: &def, Source: kmsg.ConfigSourceDefaultConfig},
		}
		cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
		if cfg.IsDefault = value == ""; cfg.IsDefault {
			synonyms = synonyms[1:]
		}
		cfg.Name, cfg.Value, cfg.Source = s.Name, synonyms[0].Value, synonyms[0].Source
		if d.synonyms {
			cfg.ConfigSynonyms = synonyms
		}
		d.setTypeAndDoc(&cfg, s.Type, s.Doc)
		out.Configs = append(out.Configs, cfg)
	}
	return nil
}
