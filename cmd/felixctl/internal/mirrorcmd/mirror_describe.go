package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) listCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List mirrors", Args: cli.NoArgs, Example: "  felixctl mirror ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			var list apitypes.Mirrors
			if err := c.Do(ctx, http.MethodGet, mirrorPath(), nil, &list); err != nil {
				return cli.WithOp("list mirrors", err)
			}
			var rows [][]string
			for _, m := range list.Items {
				var records, millis int64
				known := true
				for _, t := range m.Topics {
					known = known && (t.LagRecords != nil || t.State == apitypes.MirrorStopped)
					records, millis = records+*cmp.Or(t.LagRecords, new(int64)), max(millis, t.LagMillis)
				}
				if !known {
					records = -1
				}
				rows = append(rows, []string{
					m.Name, strings.Join(m.Addresses, ","), mirrorSummary(&m), cli.IntOrDash(records), formatLag(millis),
				})
			}
			return a.PrintResult(list.Items, []string{"NAME", "SOURCE", "TOPICS", "LAG", "BEHIND"}, rows)
		}),
	}
}

// mirrorSummary counts the topics in each state, as in "3 mirroring, 1 failed".
func mirrorSummary(m *apitypes.Mirror) string {
	counts := map[string]int{}
	for _, t := range m.Topics {
		counts[t.State]++
	}
	var parts []string
	for _, state := range apitypes.MirrorStates() {
		if counts[state] > 0 {
			parts = append(parts, fmt.Sprint(counts[state], " ", state))
		}
	}
	summary := cmp.Or(strings.Join(parts, ", "), "none")
	switch {
	case m.Error != "":
		summary += " (cannot read the source)"
	case m.Paused && counts[apitypes.MirrorPaused] == 0:
		summary += " (paused)"
	}
	return summary
}

func formatLag(millis int64) string {
	d := time.Duration(millis) * time.Millisecond
	if d >= time.Second {
		d = d.Round(time.Second)
	}
	return d.String()
}

func (a *app) describeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "describe NAME", Aliases: []string{"info"}, Short: "Show the state and lag of a mirror's topics",
		Long: `Show a mirror's settings and topics. LAG counts the offsets that remain to be copied, and BEHIND is the age
of the copy. The JSON output also has the offsets of each partition.`,
		Args: cli.ExactArgs(1), Example: "  felixctl mirror describe old",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			var m apitypes.Mirror
			if err := c.Do(ctx, http.MethodGet, mirrorPath(args[0]), nil, &m); err != nil {
				return cli.LookupError("mirror", args[0], err)
			}
			if err := a.PrintObject(m, mirrorFields(&m)); err != nil || a.WantsJSON() {
				return err
			}
			return cmp.Or(a.printMirroredTopics(m.Topics), a.printSkipped(m.Skipped))
		}),
	}
}

func mirrorFields(m *apitypes.Mirror) [][]string {
	security := []string{"plaintext"}
	if m.TLS {
		security[0] = "TLS"
	}
	if m.ClientCertificate {
		security = append(security, "client certificate")
	}
	if m.User != "" {
		security = append(security, m.Mechanism+" as "+m.User)
	} else if m.Mechanism != "" {
		security = append(security, m.Mechanism)
	}
	if m.TokenURL != "" {
		security = append(security, "tokens from "+m.TokenURL)
	}
	selection, rate := formatPatterns(m.Include, m.Exclude, "all topics"), "unlimited"
	if m.BytesPerSecond > 0 {
		rate = units.FormatBytes(m.BytesPerSecond) + "/s on each node"
	}
	fields := [][]string{
		{"mirror", m.Name},
		{"tenant", m.TenantID},
		{"source", strings.Join(m.Addresses, ",") + " (cluster " + m.ClusterID + ")"},
		{"security", strings.Join(security, ", ")},
		{"selects", selection},
		{"rate", rate},
		{"topics", mirrorSummary(m)},
	}
	if m.Tiered {
		fields = append(fields, []string{
			"new copies", "tiered, with " + units.FormatBytes(m.LocalRetentionBytes) + " of each partition on disk",
		})
	}
	if len(m.IncludeGroups)+len(m.ExcludeGroups) > 0 {
		fields = append(fields, []string{"groups", formatPatterns(m.IncludeGroups, m.ExcludeGroups, "all groups")})
	}
	fields = append(fields, []string{"offsets", offsetsSummary(m)})
	if m.Schemas != nil {
		fields = append(fields, []string{"schemas", schemasSummary(m.Schemas)})
	}
	if len(m.Offsets.Local) > 0 {
		fields = append(fields, []string{"groups with own offsets", strings.Join(m.Offsets.Local, ", ")})
	}
	if len(m.Offsets.OnBoth) > 0 {
		fields = append(fields, []string{"groups on both clusters", strings.Join(m.Offsets.OnBoth, ", ")})
	}
	if len(m.Offsets.Waiting) > 0 {
		fields = append(fields, []string{"waiting groups", strings.Join(m.Offsets.Waiting, ", ")})
	}
	if m.Promotion != nil {
		fields = append(fields, []string{"promotion", m.Promotion.WaitingFor})
	}
	for _, problem := range append([]string{m.Error}, m.Offsets.Errors...) {
		if problem != "" {
			fields = append(fields, []string{"problem", problem})
		}
	}
	if m.Schemas != nil {
		for _, conflict := range m.Schemas.Conflicts {
			fields = append(fields, []string{"schema conflict", conflict})
		}
	}
	return fields
}

func formatPatterns(include, exclude []string, all string) string {
	text := cmp.Or(strings.Join(include, ", "), all)
	if len(exclude) > 0 {
		text += ", except " + strings.Join(exclude, ", ")
	}
	return text
}

func offsetsSummary(m *apitypes.Mirror) string {
	o, text := &m.Offsets, "not copied yet"
	switch {
	case m.FailedOver:
		return "no longer copied"
	case o.AgeMillis != nil:
		text = fmt.Sprintf("%s, copied %s ago", units.CountNoun(o.Groups, "group"), formatLag(*o.AgeMillis))
	}
	if o.DelayedBy != "" {
		text += "; delayed because " + o.DelayedBy
	}
	return text
}

func schemasSummary(s *apitypes.MirrorSchemas) string {
	switch {
	case s.Error != "":
		return s.URL + ": " + s.Error
	case s.Importing && s.Versions == 0 && s.Progress != "":
		return s.URL + ": " + s.Progress
	case s.Importing && s.Warning != "":
		return units.CountNoun(s.Versions, "version") + " from " + s.URL + "; " + s.Warning
	case s.Importing:
		return units.CountNoun(s.Versions, "version") + " from " + s.URL
	}
	return "no longer copied from " + s.URL
}

func (a *app) printMirroredTopics(topics []apitypes.MirroredTopic) error {
	if len(topics) == 0 {
		return nil
	}
	var rows [][]string
	var firstCopy, missed, problems []string
	for _, t := range topics {
		behind := formatLag(t.LagMillis)
		if hasStopped(t) {
			behind = "-"
		}
		rows = append(rows, []string{t.Topic, t.State, fmt.Sprint(len(t.Partitions)), cli.PtrOrDash(t.LagRecords), behind})
		var bar, count string
		if p := t.FirstCopyPercent; p != nil {
			bar = fmt.Sprintf("%s %d%%", cli.ProgressBar(max(*p, 0), 100), *p)
		}
		if t.MissedOffsets > 0 {
			count = fmt.Sprint(t.MissedOffsets)
		}
		firstCopy, missed, problems = append(firstCopy, bar), append(missed, count), append(problems, t.Error)
	}
	header := []string{"TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"}
	header, rows = cli.WithOptionalColumn(header, rows, "FIRST COPY", firstCopy)
	header, rows = cli.WithOptionalColumn(header, rows, "MISSED", missed)
	header, rows = cli.WithOptionalColumn(header, rows, "PROBLEM", problems)
	if err := cmp.Or(a.PrintSeparator(true), a.PrintTable(header, rows)); err != nil {
		return err
	}
	if slices.ContainsFunc(topics, func(t apitypes.MirroredTopic) bool { return t.State == apitypes.MirrorFailed }) {
		a.Infof("a failed topic keeps its records: fail it over to make it writable; if the source still has them all, " +
			"you can instead remove the cause, and delete the topic to have it copied again")
	}
	return nil
}

// printSkipped lists the topics that are not copied, and each config once for all of its topics.
func (a *app) printSkipped(skipped []apitypes.MirrorSkipped) error {
	var rows [][]string
	var configs []apitypes.MirrorSkipped
	topics := map[apitypes.MirrorSkipped][]string{}
	for _, s := range skipped {
		if s.Config == "" {
			rows = append(rows, []string{s.Topic, s.Reason})
			continue
		}
		key := apitypes.MirrorSkipped{Config: s.Config, Reason: s.Reason}
		if topics[key] == nil {
			configs = append(configs, key)
		}
		topics[key] = append(topics[key], s.Topic)
	}
	for _, key := range configs {
		owner := topics[key][0]
		if n := len(topics[key]); n > 1 {
			owner = units.CountNoun(n, "topic")
		}
		rows = append(rows, []string{key.Config + " of " + owner, key.Reason})
	}
	if len(rows) == 0 {
		return nil
	}
	return cmp.Or(a.PrintSeparator(true), a.PrintTable([]string{"NOT COPIED", "REASON"}, rows))
}
