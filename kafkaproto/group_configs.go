package kafkaproto

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// configSourceGroup is Kafka's DYNAMIC_GROUP_CONFIG.
const configSourceGroup kmsg.ConfigSource = 8

// assignmentIntervals are Kafka's configs for the least time between two assignments (KIP-1263). Felix never delays an
// assignment, so they are always 0 and are not stored.
var assignmentIntervals = []string{
	"consumer.assignment.interval.ms", "share.assignment.interval.ms", "streams.assignment.interval.ms",
}

// storedChanges returns the changes without those to the assignmentIntervals, which must leave them at 0.
func storedChanges(changes []kafkaconfig.ConfigChange) (stored []kafkaconfig.ConfigChange, _ error) {
	for _, ch := range changes {
		setsZero := ch.Op == kafkaconfig.ConfigSet && strings.TrimSpace(ch.Value) == "0"
		switch {
		case !slices.Contains(assignmentIntervals, ch.Name):
			stored = append(stored, ch)
		case ch.Op != kafkaconfig.ConfigDelete && !setsZero:
			return nil, errcode.Newf(errcode.InvalidConfig, "%s must be 0, because assignments are never delayed", ch.Name)
		}
	}
	return stored, nil
}

func (c *call) alterGroupConfig(r *resourceChange, replace, validateOnly bool) error {
	changes, err := storedChanges(r.changes)
	if err := cmp.Or(r.validate(), err, c.stopped()); err != nil {
		return err
	}
	c.group = r.name
	ctx, cancel := c.adminContext(0)
	defer cancel()
	return c.admin().AlterGroupConfig(ctx, c.caller(),
		metadata.SetGroupConfig{Group: r.name, Changes: changes, Replace: replace}, validateOnly)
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
	if g := d.c.srv.opts.Groups; g != nil {
		nodeDefaults[metadata.StreamsInitialDelayMs] = int(g.InitialRebalanceDelay().Milliseconds())
	}
	settings := slices.Clone(config.Settings())
	for _, name := range assignmentIntervals {
		settings = append(settings, metadata.GroupSetting{
			Name: name, Type: kafkaconfig.TypeInt, Default: "0", Doc: "Least time between two assignments. It is always 0.",
		})
	}
	for _, s := range settings {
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
