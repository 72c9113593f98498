package admincmd

import (
	"context"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// FieldChange holds the old and new value of one field.
type FieldChange struct {
	Field  string `json:"field"`
	Before string `json:"before"`
	After  string `json:"after"`
}

// printChanges prints the changed fields, with a notice if there are none.
func (a *app) printChanges(changes []FieldChange) error {
	rows := make([][]string, len(changes))
	for i, ch := range changes {
		rows[i] = []string{ch.Field, ch.Before, ch.After}
	}
	if len(changes) == 0 {
		a.Infof("no changes: the settings already have these values")
	}
	return a.PrintResult(changes, []string{"FIELD", "BEFORE", "AFTER"}, rows)
}

// diffFields returns the fields whose values differ. before and after must hold name-value pairs in the same order.
func diffFields(before, after [][]string) []FieldChange {
	out := []FieldChange{}
	for i, row := range before {
		if i < len(after) && row[1] != after[i][1] {
			out = append(out, FieldChange{row[0], row[1], after[i][1]})
		}
	}
	return out
}

func (a *app) streamSetCommand() *cobra.Command {
	var f streamFlags
	var factor factorFlags
	set := &cobra.Command{
		Use: "set NAME", Short: "Change a stream's retention, consistency or replication factor",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.CompleteStreams(false),
		Long:              "Update the given settings and print each field that changed. All other stream settings are immutable.",
		Example: "  felixctl stream set orders --retention-secs 86400 --consistency quorum\n" +
			"  felixctl stream set orders --retention-bytes default",
	}
	f.registerMutable(set)
	registerLevel(set, &f.consistency)
	factor.register(set)
	set.RunE = func(cmd *cobra.Command, args []string) error {
		changed := cmd.Flags().Changed
		if !changed("consistency") && !changed("retention-secs") &&
			!changed("retention-bytes") && !changed("replication") {
			return cli.UsageErrorf("nothing to change: specify --retention-secs, --retention-bytes, " +
				"--replication or --consistency")
		}
		return a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			return a.setStream(ctx, c, cmd, &f, factor, args[0])
		})(cmd, args)
	}
	return set
}

// setStream patches a stream and prints the changes.
func (a *app) setStream(
	ctx context.Context, c *cli.ControlClient, cmd *cobra.Command, f *streamFlags, factor factorFlags, name string,
) error {
	patch := apitypes.StreamPatch{ReplicationFactor: factor.requested(cmd)}
	changed := cmd.Flags().Changed
	seconds, err := parseLimit("retention-secs", f.retentionSecs, units.Seconds)
	if err != nil {
		return err
	}
	bytes, err := parseLimit("retention-bytes", f.retentionBytes, units.Bytes)
	if err != nil {
		return err
	}
	if changed("consistency") {
		patch.Consistency = new(string)
		if *patch.Consistency, err = consistencies.parse("consistency", f.consistency); err != nil {
			return err
		}
	}
	before, err := getStream(ctx, c, name)
	if err != nil {
		return err
	}
	if setAge, setSize := changed("retention-secs"), changed("retention-bytes"); setAge || setSize {
		patch.Retention = &apitypes.RetentionPatch{
			MaxAgeSeconds: apitypes.LimitPatch{Present: setAge, Value: seconds},
			MaxSizeBytes:  apitypes.LimitPatch{Present: setSize, Value: bytes},
		}
	}
	after := apitypes.Stream{}
	if err := c.Do(ctx, http.MethodPatch, c.NamespacePath("streams", name), patch, &after); err != nil {
		return cli.WithOp("change stream "+name, err)
	}
	if err := a.printChanges(diffFields(mutableFields(before), mutableFields(after))); err != nil {
		return err
	}
	if patch.Retention != nil && ignoresRetention(&after) {
		a.Warnf("retention limits have no effect on %s, because it is only compacted: "+
			"set cleanup.policy to compact,delete with felixctl topic config", name)
	}
	of := apitypes.ShardName{TenantID: after.TenantID, Namespace: after.Namespace, Kind: "stream", Stream: name}
	return a.followReplication(ctx, c, factor, of, after.Consistency)
}

// ignoresRetention reports whether s has a retention limit that its cleanup policy does not apply.
func ignoresRetention(s *apitypes.Stream) bool {
	unlimited := apitypes.EffectiveRetention{MaxAgeSeconds: apitypes.Unlimited, MaxSizeBytes: apitypes.Unlimited}
	return s.Retention != apitypes.Retention{} && s.EffectiveRetention != nil && *s.EffectiveRetention == unlimited
}

// mutableFields returns the settings that "stream set" can change, as name-value pairs with the API's field names.
func mutableFields(s apitypes.Stream) [][]string {
	var effective apitypes.EffectiveRetention
	if s.EffectiveRetention != nil {
		effective = *s.EffectiveRetention
	}
	number := func(configured *int64, effective int64) string {
		switch {
		case configured != nil:
			return strconv.FormatInt(*configured, 10)
		case s.EffectiveRetention == nil:
			return "default"
		}
		return units.DescribeLimit(nil, effective, func(n int64) string { return strconv.FormatInt(n, 10) })
	}
	return [][]string{
		{"retention.max_age_seconds", number(s.Retention.MaxAgeSeconds, effective.MaxAgeSeconds)},
		{"retention.max_size_bytes", number(s.Retention.MaxSizeBytes, effective.MaxSizeBytes)},
		{"consistency", s.Consistency},
		{"replication_factor", strconv.Itoa(s.ReplicationFactor)},
	}
}
