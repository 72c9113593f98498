package topiccmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/units"
)

// pendingLevel describes the partitions of s that have not adopted its consistency level, or returns "".
func pendingLevel(s *apitypes.Stream) string {
	if s == nil || s.ShardsAtFormerLevel == 0 {
		return ""
	}
	former, until := "leader", "a majority of the replicas is in sync"
	switch {
	case s.Consistency == "Leader":
		former, until = "quorum", "a majority of the replicas is available"
	case s.ReplicationFactor >= 3:
		until = "at least three replicas exist and a majority is in sync"
	}
	return fmt.Sprintf("%s still applies on %d of %s, until %s", former, s.ShardsAtFormerLevel,
		units.CountNoun(s.Shards, "partition"), until)
}

func (a *app) warnIfCompacted(name cli.StreamName, l kafkaconn.ConfigList) {
	inVain := func(e kafkaconn.ConfigEntry) bool { return e.Source == kafkaconn.SourceTopic && l.Ignores(e) }
	if slices.ContainsFunc(l, inVain) {
		a.Warnf("age and size limits have no effect on %s, because it is only compacted: "+
			"apply them with felixctl topic set %[1]s -c cleanup.policy=compact,delete", name)
	}
}

func (a *topicAdmin) configs(ctx context.Context, t *topic) (kafkaconn.ConfigList, error) {
	if t.detail == nil {
		return streamConfigs(t.stream), nil
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	list, err := kafkaconn.DescribeConfigs(ctx, a.kafka, t.detail.Topic)
	for i, e := range list {
		if e.Name == kafkaconn.ConfigConsistency && e.Value == "" { // the default depends on the number of replicas
			_, replicas := t.counts()
			level := cli.ResolveLevel(apitypes.ConsistencyAuto, replicas)
			if t.stream != nil {
				level = t.stream.Consistency
			}
			list[i].Value = strings.ToLower(level)
		}
		if e.Name == kafkaconn.ConfigConsistency {
			list[i].Pending = pendingLevel(t.stream)
		}
	}
	return list, err
}

func (a *app) topicConfigCommand() *cobra.Command {
	var f configFlags
	cmd := &cobra.Command{
		Use: "config NAME", Short: "Show or change a topic's configuration", Args: configArgs,
		Long: `Show a topic's retention, consistency and overridden configs, each with its effective value and source.
Flags that change a config work as in felixctl topic set.`,
		Example: "  felixctl topic config orders --all", ValidArgsFunction: kafkaconn.CompleteTopic(a.App),
		PreRunE: func(*cobra.Command, []string) error { return f.parse(cli.Consistencies) },
	}
	f.registerUpdate(cmd, &a.ConfigPath)
	all := cmd.Flags().Bool("all", false, "show every config")
	cmd.RunE = a.withTopic(func(ctx context.Context, a *topicAdmin, t *topic) error {
		if len(f.changes) > 0 {
			return a.update(ctx, t, f.changes, nil)
		}
		a.addStream(ctx, t)
		list, err := a.configs(ctx, t)
		if err != nil {
			return err
		}
		if !*all {
			list = list.Notable()
		}
		var rows [][]string
		for _, e := range list {
			rows = append(rows, []string{e.Name, e.Value, list.Effective(e)})
		}
		a.warnIfCompacted(t.name, list)
		return a.PrintResult(list, []string{"NAME", "VALUE", "IN EFFECT"}, rows)
	})
	return cmd
}

// configArgs requires exactly one topic name. It suggests --set if name=value is passed as a positional argument.
func configArgs(cmd *cobra.Command, args []string) error {
	for _, arg := range args[min(1, len(args)):] {
		if strings.Contains(arg, "=") {
			return cli.UsageErrorf("unexpected argument %q: use --set %s", arg, arg)
		}
	}
	return cli.OneToNArgs(1)(cmd, args)
}

func (a *app) topicSetCommand() *cobra.Command {
	var f configFlags
	var factor cli.FactorFlags
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change a topic's retention, consistency, replicas or configs", Args: configArgs,
		Example: "  felixctl topic set orders --retention-secs 1d --consistency quorum\n" +
			"  felixctl topic set orders -c max.message.bytes=4000000 --reset cleanup.policy",
		ValidArgsFunction: kafkaconn.CompleteTopic(a.App),
	}
	f.registerUpdate(cmd, &a.ConfigPath)
	factor.Register(cmd)
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if err := f.parse(cli.Consistencies); err != nil || len(f.changes) > 0 || factor.Requested(cmd) != nil {
			return err
		}
		return cli.UsageErrorf("nothing to change: specify --retention-secs, --retention-bytes, --replicas, " +
			"--consistency, --set or --reset")
	}
	cmd.RunE = a.withTopic(func(ctx context.Context, a *topicAdmin, t *topic) error {
		replicas := factor.Requested(cmd)
		if err := a.update(ctx, t, f.changes, replicas); err != nil || replicas == nil {
			return err
		}
		s := t.stream
		of := apitypes.ShardName{TenantID: s.TenantID, Namespace: s.Namespace, Kind: "stream", Stream: s.Stream}
		return factor.Follow(ctx, a.control, of, s.Consistency)
	})
	return cmd
}

// ConfigChange holds the old and new value of a config changed by "topic set".
type ConfigChange struct {
	Topic string `json:"topic"`
	Name  string `json:"name"`
	Old   string `json:"before"`
	New   string `json:"after"`
	// Pending describes where and until when the old value still applies.
	Pending string `json:"pending,omitempty"`
}

// update changes the configs of t, and its number of replicas unless that is nil. It prints the old and new values.
func (a *topicAdmin) update(ctx context.Context, t *topic, changes configChanges, replicas *int64) error {
	before, err := a.configs(ctx, t)
	if err != nil {
		return err
	}
	_, oldReplicas := t.counts()
	if err := a.change(ctx, t, before, changes, replicas); err != nil {
		return err
	}
	after, err := a.awaitConfigs(ctx, t, changes)
	if err != nil {
		return err
	}
	var out []ConfigChange
	var rows [][]string
	add := func(name, from, to, effect, pending string) {
		out = append(out, ConfigChange{Topic: t.name.String(), Name: name, Old: from, New: to, Pending: pending})
		rows = append(rows, []string{name, from, to, effect})
	}
	for _, e := range after {
		old := before.Get(e.Name)
		_, requested := changes[e.Name]
		isLevel := e.Name == kafkaconn.ConfigConsistency
		if !requested && (!isLevel || e.Value == old.Value && e.Source == old.Source) {
			continue
		}
		if isLevel {
			e.Pending = a.awaitLevel(ctx, t, e.Value)
		}
		add(e.Name, old.Value, e.Value, after.Effective(e), e.Pending)
	}
	if replicas != nil {
		add("replicas", fmt.Sprint(oldReplicas), fmt.Sprint(*replicas), "", "")
	}
	a.warnIfCompacted(t.name, after)
	return a.PrintResult(out, []string{"NAME", "BEFORE", "AFTER", "IN EFFECT"}, rows)
}

// awaitLevel gives the partitions of t a moment to adopt a new consistency level, and describes those that have not.
func (a *topicAdmin) awaitLevel(ctx context.Context, t *topic, level string) string {
	if _, replicas := t.counts(); replicas == 1 {
		return "" // a single replica adopts a level at once
	}
	for retries := 10; a.control != nil; retries-- {
		s, err := a.control.Stream(ctx, t.name)
		if err != nil {
			break // the caller may have only Kafka permissions
		}
		current := strings.EqualFold(s.Consistency, level)
		if current && (s.ShardsAtFormerLevel == 0 || retries == 0) {
			return pendingLevel(s)
		}
		if retries == 0 || await.Sleep(ctx, 100*time.Millisecond) != nil {
			break
		}
	}
	return "a partition keeps its previous level until a majority of its replicas is in sync"
}

// awaitConfigs returns the configs of t after a change, which may take a moment to reach the responding broker. It
// gives up waiting without an error, because the server may have normalized a value.
func (a *topicAdmin) awaitConfigs(ctx context.Context, t *topic, changes configChanges) (kafkaconn.ConfigList, error) {
	stale := func(e kafkaconn.ConfigEntry) bool {
		value, changed := changes[e.Name]
		if value == nil {
			return changed && e.Source == kafkaconn.SourceTopic
		}
		return e.Value != *value
	}
	for retries := 10; ; retries-- {
		list, err := a.configs(ctx, t)
		if err != nil || retries == 0 || !slices.ContainsFunc(list, stale) {
			return list, err
		}
		if err := await.Sleep(ctx, 50*time.Millisecond); err != nil {
			return nil, err
		}
	}
}
