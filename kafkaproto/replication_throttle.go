package kafkaproto

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// The dynamic configs of one broker, which kafka-reassign-partitions --throttle sets (KIP-73).
const (
	leaderRateConfig   = "leader.replication.throttled.rate"
	followerRateConfig = "follower.replication.throttled.rate"
)

var errBrokerConfigsReadOnly = errcode.New(errcode.InvalidRequest, "the configs of one broker are read-only, except "+
	"for replication throttles: change its settings, or set a topic default with --entity-default")

var errDefaultThrottle = errcode.New(errcode.InvalidRequest, "a replication throttle has no default: set it for each "+
	"broker, or limit all brokers with felixctl placement throttle")

func setsThrottle(ch kafkaconfig.ConfigChange) bool {
	return ch.Op != kafkaconfig.ConfigDelete && (ch.Name == leaderRateConfig || ch.Name == followerRateConfig)
}

// throttleCommand converts the changes to one broker's configs. Deleting any other config has no effect.
func (r *resourceChange) throttleCommand(replace bool) (cmd metadata.ThrottleNode, err error) {
	if replace {
		cmd.SendRate, cmd.ReceiveRate = new(int64), new(int64)
	}
	for _, ch := range r.changes {
		var rate int64
		if ch.Op != kafkaconfig.ConfigDelete {
			if ch.Name != leaderRateConfig && ch.Name != followerRateConfig {
				return cmd, errBrokerConfigsReadOnly
			}
			rate, err = strconv.ParseInt(strings.TrimSpace(ch.Value), 10, 64)
			if err != nil || rate < 1 || ch.Op != kafkaconfig.ConfigSet {
				return cmd, errcode.Newf(errcode.InvalidRequest, "%s must be set to a positive integer", ch.Name)
			}
		}
		switch ch.Name {
		case leaderRateConfig:
			cmd.SendRate = &rate
		case followerRateConfig:
			cmd.ReceiveRate = &rate
		}
	}
	id, err := strconv.ParseInt(r.name, 10, 32)
	if err != nil {
		return cmd, errcode.Newf(errcode.InvalidRequest, "invalid broker ID %.32q", r.name)
	}
	cmd.Broker = ids.BrokerID(id)
	return cmd, nil
}

func (c *call) alterThrottles(r *resourceChange, replace, validateOnly bool) error {
	cmd, err := r.throttleCommand(replace)
	if err := cmp.Or(r.validate(), err); err != nil {
		return err
	}
	// kafka-reassign-partitions --verify always clears the throttles, even for a user who may not set them.
	n, _ := c.image().Node(cmd.Broker)
	if *cmp.Or(cmd.SendRate, &n.SendRate) == n.SendRate && *cmp.Or(cmd.ReceiveRate, &n.ReceiveRate) == n.ReceiveRate {
		return nil
	}
	ctx, cancel := c.adminContext(0)
	defer cancel()
	return c.admin().ThrottleNode(ctx, c.caller(), cmd, validateOnly)
}

// describeThrottles adds this broker's throttles to out, if they are set.
func (d *configDescriber) describeThrottles(names []string, out *kmsg.DescribeConfigsResponseResource) {
	add := func(name string, rate int64, doc string) {
		if rate == 0 || !configRequested(names, name) {
			return
		}
		cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
		cfg.Name, cfg.Value, cfg.Source = name, new(strconv.FormatInt(rate, 10)), kmsg.ConfigSourceDynamicBrokerConfig
		if d.synonyms {
			cfg.ConfigSynonyms = []configSynonym{{Name: name, Value: cfg.Value, Source: cfg.Source}}
		}
		d.setTypeAndDoc(&cfg, kafkaconfig.TypeLong, doc)
		out.Configs = append(out.Configs, cfg)
	}
	n, _ := d.image.Node(d.c.admin().Self())
	add(followerRateConfig, n.ReceiveRate, "Bytes per second that each leader copies to this broker's new replicas.")
	add(leaderRateConfig, n.SendRate, "Bytes per second that this broker copies to new replicas.")
}
