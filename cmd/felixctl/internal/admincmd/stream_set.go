package admincmd

import (
	"context"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/controller/api/apitypes"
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
		Use: "set NAME", Short: "Change a stream's retention, consistency, delivery mode or replication factor",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.CompleteStreams(false),
		Long:              "Update the given settings and print each field that changed. All other stream settings are immutable.",
		Example: "  felixctl stream set orders --retention-secs 86400 --consistency quorum\n" +
			"  felixctl stream set orders --retention-bytes default",
	}
	f.registerMutable(set, "")
	registerLevel(set, &f.consistency)
	factor.register(set)
	set.RunE = func(cmd *cobra.Command, args []string) error {
		changed := cmd.Flags().Changed
		if !changed("consistency") && !changed("delivery") && !changed("retention-secs") &&
			!changed("retention-bytes") && !changed("replication") {
			return cli.UsageErrorf("nothing to change: specify --retention-secs, --retention-bytes, " +
				"--replication, --consistency or --delivery")
		}
		return a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			return a.setStream(ctx, c, cmd, &f, factor, args[0])
		})(cmd, args)
	}
	return set
}

// setStream patches a stream and prints the changes. The API replaces both retention limits together, so an unchanged
// limit is resent with its current value.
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
	if changed("delivery") {
		patch.Delivery = new(string)
		if *patch.Delivery, err = deliveries.parse("delivery", f.delivery); err != nil {
			return err
		}
	}
	before, err := getStream(ctx, c, name)
	if err != nil {
		return err
	}
	if changed("retention-secs") || changed("retention-bytes") {
		r := before.Retention
		if changed("retention-secs") {
			r.MaxAgeSeconds = seconds
		}
		if changed("retention-bytes") {
			r.MaxSizeBytes = bytes
		}
		patch.Retention = &r
	}
	after := apitypes.Stream{}
	if err := c.Do(ctx, http.MethodPatch, c.NamespacePath("streams", name), patch, &after); err != nil {
		return cli.WithOp("change stream "+name, err)
	}
	if err := a.printChanges(diffFields(mutableFields(before), mutableFields(after))); err != nil {
		return err
	}
	of := apitypes.ShardName{TenantID: after.TenantID, Namespace: after.Namespace, Kind: "stream", Stream: name}
	return a.followReplication(ctx, c, factor, of, after.Consistency)
}

// mutableFields returns the settings that "stream set" can change, as name-value pairs with the API's field names.
func mutableFields(s apitypes.Stream) [][]string {
	number := func(n *int64) string {
		if n == nil {
			return "default"
		}
		return strconv.FormatInt(*n, 10)
	}
	return [][]string{
		{"retention.max_age_seconds", number(s.Retention.MaxAgeSeconds)},
		{"retention.max_size_bytes", number(s.Retention.MaxSizeBytes)},
		{"consistency", s.Consistency},
		{"delivery", s.Delivery},
		{"replication_factor", strconv.Itoa(s.ReplicationFactor)},
	}
}
