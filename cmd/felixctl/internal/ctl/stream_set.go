package ctl

import (
	"context"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"
)

// @ holds the old and new value of one field.
type fieldChange struct {
	Field  string `json:"field"`
	Before string `json:"before"`
	After  string `json:"after"`
}

// @ prints the changed fields, with a notice if there are none.
func (a *app) printChanges(changes []fieldChange) error {
	rows := make([][]string, len(changes))
	for i, ch := range changes {
		rows[i] = []string{ch.Field, ch.Before, ch.After}
	}
	if len(changes) == 0 {
		a.infof("no changes: the settings already have these values")
	}
	return a.printResult(changes, []string{"FIELD", "BEFORE", "AFTER"}, rows)
}

// @ returns the fields whose values differ. before and after must hold name-value pairs in the same order.
func diffFields(before, after [][]string) []fieldChange {
	out := []fieldChange{}
	for i, row := range before {
		if i < len(after) && row[1] != after[i][1] {
			out = append(out, fieldChange{row[0], row[1], after[i][1]})
		}
	}
	return out
}

func (a *app) streamSet() *cobra.Command {
	var f streamFlags
	set := &cobra.Command{
		Use: "set NAME", Short: "Change a stream's retention, consistency or delivery mode", Args: exactArgs(1), ValidArgsFunction: a.completeStreams(false),
		Long: "Update the given settings and print each field that changed. All other stream settings are immutable.",
		Example: "  felixctl stream set orders --retention-secs 86400 --consistency quorum\n" +
			"  felixctl stream set orders --retention-bytes default",
	}
	f.registerMutable(set, "", "")
	set.RunE = func(cmd *cobra.Command, args []string) error {
		changed := cmd.Flags().Changed
		if !changed("consistency") && !changed("delivery") && !changed("retention-secs") && !changed("retention-bytes") {
			return usageErrorf("nothing to change: specify --retention-secs, --retention-bytes, --consistency or --delivery")
		}
		return a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
			return a.setStream(ctx, c, cmd, &f, args[0])
		})(cmd, args)
	}
	return set
}

// @ patches a stream and prints the changes. The API replaces both retention limits together, so an unchanged limit
// is resent with its current value.
func (a *app) setStream(ctx context.Context, c *controlClient, cmd *cobra.Command, f *streamFlags, name string) error {
	var patch struct {
		Consistency string        `json:"consistency,omitempty"`
		Delivery    string        `json:"delivery,omitempty"`
		Retention   *retentionRow `json:"retention,omitempty"`
	}
	changed := cmd.Flags().Changed
	seconds, err := parseLimit("retention-secs", f.retentionSecs, secondUnits)
	if err != nil {
		return err
	}
	bytes, err := parseLimit("retention-bytes", f.retentionBytes, byteUnits)
	if err != nil {
		return err
	}
	if changed("consistency") {
		if patch.Consistency, err = consistencies.parse("consistency", f.consistency); err != nil {
			return err
		}
	}
	if changed("delivery") {
		if patch.Delivery, err = deliveries.parse("delivery", f.delivery); err != nil {
			return err
		}
	}
	before, err := c.getStream(ctx, name)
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
	after := streamRow{}
	if err := c.do(ctx, http.MethodPatch, c.namespacePath("streams", name), patch, &after); err != nil {
		return withOp("change stream "+name, err)
	}
	return a.printChanges(diffFields(before.mutableFields(), after.mutableFields()))
}

// @ returns the settings that "stream set" can change, as name-value pairs with the API's field names.
func (s *streamRow) mutableFields() [][]string {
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
	}
}
