package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// resetFlags holds the flags of "group reset-offsets".
type resetFlags struct {
	topics                    []string
	allTopics                 bool
	execute, dryRun           bool
	earliest, latest, current bool
	offset, shift             int64
	datetime, ago, file       string
}

// targetFlags lists the flags that select the new offsets. Exactly one is required.
var targetFlags = []string{
	"to-earliest", "to-latest", "to-offset", "shift-by", "to-datetime", "by-duration", "to-current", "from-file",
}

func (a *app) groupResetOffsetsCommand() *cobra.Command {
	var f resetFlags
	reset := &cobra.Command{
		Use: "reset-offsets GROUP", Short: "Reset a group's committed offsets", Args: cli.OneToNArgs(1),
		Long: `Reset a group's committed offsets. Select partitions with --topic or --all-topics. Select the new offsets
with one of --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --by-duration,
--to-current or --from-file.

Without --execute the command only prints the plan. The group must have no members, so stop its
consumers first. Out-of-range offsets are clamped to the log's range and noted in the plan. If the group
does not exist, --execute creates it.

--from-file reads the output of felixctl group describe -o json. It resets every partition in the file,
unless --topic selects a subset.`,
		Example: `  felixctl group reset-offsets billing --topic orders --to-earliest
  felixctl group reset-offsets billing --topic orders:0,2 --to-datetime 2026-01-31T12:00:00Z --execute
  felixctl group reset-offsets billing --all-topics --shift-by -100 --execute
  felixctl group describe billing -o json > before.json; felixctl group reset-offsets billing --from-file before.json --execute`,
		ValidArgsFunction: a.completeGroup,
	}
	fl := reset.Flags()
	fl.StringArrayVar(&f.topics, "topic", nil,
		"`topic` to select, as NAME or NAME:0,1,2 for specific partitions (repeatable)")
	fl.BoolVar(&f.allTopics, "all-topics", false, "select every partition for which the group has a committed offset")
	fl.BoolVar(&f.earliest, "to-earliest", false, "reset to the log start offset")
	fl.BoolVar(&f.latest, "to-latest", false, "reset to the high watermark")
	fl.Int64Var(&f.offset, "to-offset", 0, "reset to this `offset`")
	fl.Int64Var(&f.shift, "shift-by", 0, "add `N` to the committed offset; N may be negative")
	fl.StringVar(&f.datetime, "to-datetime", "",
		"reset to the first record at or after this `time`, e.g. 2026-01-31T12:00:00Z")
	fl.StringVar(&f.ago, "by-duration", "", "reset to the first record no older than this `duration`, e.g. 90m or 36h")
	fl.BoolVar(&f.current, "to-current", false, "keep the committed offset, or use the high watermark if there is none")
	fl.StringVar(&f.file, "from-file", "",
		"reset to the offsets in this `file`, saved from group describe -o json; - reads standard input")
	fl.BoolVar(&f.execute, "execute", false, "apply the changes")
	fl.BoolVar(&f.dryRun, "dry-run", false, "print the plan without applying it (the default)")
	fl.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		switch name {
		case "to-time":
			name = "to-datetime"
		case "shift":
			name = "shift-by"
		}
		return pflag.NormalizedName(name)
	})
	reset.RunE = func(cmd *cobra.Command, args []string) error {
		t, err := f.target(cmd.Flags(), time.Now())
		if err != nil {
			return err
		}
		return a.resetOffsets(cmd.Context(), args[0], &f, t)
	}
	return reset
}

// targetKind selects how reset-offsets computes a partition's new offset.
type targetKind int

const (
	toPosition targetKind = iota
	toShifted
	toCurrent
	toFile
)

// resetTarget describes the new offsets requested from reset-offsets.
type resetTarget struct {
	kind  targetKind
	to    recordio.Position                // used by toPosition
	shift int64                            // used by toShifted
	file  map[partitionKey]committedOffset // used by toFile
}

// target validates the flag combination and returns the reset target. The caller loads the --from-file offsets.
func (f *resetFlags) target(fl *pflag.FlagSet, now time.Time) (resetTarget, error) {
	var chosen []string
	for _, name := range targetFlags {
		if fl.Changed(name) {
			chosen = append(chosen, name)
		}
	}
	switch {
	case len(chosen) != 1:
		return resetTarget{}, cli.UsageErrorf("specify exactly one of --%s", strings.Join(targetFlags, ", --"))
	case f.execute && f.dryRun:
		return resetTarget{}, cli.UsageErrorf("--execute and --dry-run are mutually exclusive")
	case len(f.topics) > 0 && f.allTopics:
		return resetTarget{}, cli.UsageErrorf("--topic and --all-topics are mutually exclusive")
	case len(f.topics) == 0 && !f.allTopics && chosen[0] != "from-file":
		return resetTarget{}, cli.UsageErrorf("select partitions with --topic NAME, --topic NAME:0,1,2 or --all-topics")
	}
	for name, given := range map[string]bool{"to-earliest": f.earliest, "to-latest": f.latest, "to-current": f.current} {
		if chosen[0] == name && !given {
			return resetTarget{}, cli.UsageErrorf("--%s=false does not select a target", name)
		}
	}
	switch chosen[0] {
	case "to-earliest":
		return resetTarget{to: recordio.Position{Kind: recordio.FromEarliest}}, nil
	case "to-latest":
		return resetTarget{to: recordio.Position{Kind: recordio.FromLatest}}, nil
	case "to-offset":
		if f.offset < 0 {
			return resetTarget{}, cli.UsageErrorf("--to-offset must not be negative")
		}
		return resetTarget{to: recordio.Position{Kind: recordio.FromOffset, Value: f.offset}}, nil
	case "shift-by":
		return resetTarget{kind: toShifted, shift: f.shift}, nil
	case "to-datetime":
		ms, err := recordio.ParseTime(f.datetime, now)
		if err != nil {
			return resetTarget{},
				cli.UsageErrorf("--to-datetime: invalid time %q: use a form like 2026-01-31T12:00:00Z, "+
					"2026-01-31T12:00:00+02:00 or 2026-01-31", f.datetime)
		}
		return atTime(ms), nil
	case "by-duration":
		d, err := time.ParseDuration(f.ago)
		if err != nil || d < 0 {
			return resetTarget{},
				cli.UsageErrorf("--by-duration: invalid duration %q: use a form like 30s, 90m or 36h", f.ago)
		}
		return atTime(now.Add(-d).UnixMilli()), nil
	case "to-current":
		return resetTarget{kind: toCurrent}, nil
	default:
		return resetTarget{kind: toFile}, nil
	}
}

func (a *app) resetOffsets(ctx context.Context, group string, f *resetFlags, t resetTarget) error {
	sc, err := parseScope(f.topics)
	if err != nil {
		return err
	}
	if t.kind == toFile {
		if t.file, err = a.readOffsetFile(f.file, group); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	c, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	views, err := c.groups(ctx, []string{group})
	if err != nil {
		return err
	}
	v, exists := views[group]
	if err := v.requireEmpty("reset its offsets"); err != nil {
		return err
	}
	if !exists {
		if err := c.undescribedGroupError(ctx, group); f.allTopics || cli.ExitStatusOf(err) != cli.ExitNotFound {
			return err
		}
	}
	r := &resetter{app: a, client: c, group: group, scope: sc, target: t}
	if err := r.plan(ctx); err != nil {
		return err
	}
	var failed error
	if f.execute {
		failed = r.commit(ctx)
	}
	return errors.Join(r.print(f.execute, exists), failed)
}

// resetter plans and applies an offset reset for one group.
type resetter struct {
	app    *app
	client *kafkaClient
	group  string
	scope  partitionScope // empty selects all committed partitions, or all partitions in the file
	target resetTarget

	commits map[partitionKey]committedOffset
	rows    []*ResetRow // sorted by topic and partition
}

// atTime returns a target for a Unix time in milliseconds. It clamps the time to 0 because negative timestamps have
// special meanings in ListOffsets.
func atTime(ms int64) resetTarget {
	return resetTarget{to: recordio.Position{Kind: recordio.FromTime, Value: max(ms, 0)}}
}

// ResetRow is the planned offset change for one partition, and its result.
type ResetRow struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Old       int64  `json:"old"` // -1 if no offset was committed
	New       int64  `json:"new"`
	Start     int64  `json:"log_start_offset"`
	End       int64  `json:"high_watermark"`
	Result    string `json:"result"` // planned, reset or failed
	Note      string `json:"note,omitempty"`
	Error     string `json:"error,omitempty"`

	metadata string // committed together with New
}

// Values of ResetRow.Result.
const (
	resultPlanned = "planned"
	resultReset   = "reset"
)

// plan computes the new offset of each selected partition and stores it in r.rows. It commits nothing.
func (r *resetter) plan(ctx context.Context) error {
	var err error
	if r.commits, err = r.client.fetchCommitted(ctx, r.group); err != nil {
		return err
	}
	keys, err := r.partitions(ctx)
	if err != nil {
		return err
	}
	chosen := map[partitionKey]bool{}
	for _, key := range keys {
		if committed := r.commits[key]; committed.err != nil {
			return kafkaError(r.errorPrefix(key), committed.err, "")
		}
		chosen[key] = true
	}
	ranges, err := r.client.logRanges(ctx, topicsOf(chosen))
	if err != nil {
		return err
	}
	byTopic := map[string]map[partitionKey]logRange{}
	for _, key := range keys {
		s := lookupLogRange(ranges, key)
		if s.err != nil {
			return kafkaError(r.errorPrefix(key), s.err, "")
		}
		if byTopic[key.topic] == nil {
			byTopic[key.topic] = map[partitionKey]logRange{}
		}
		byTopic[key.topic][key] = s
	}
	at := map[partitionKey]int64{}
	if r.target.kind == toPosition {
		for _, topic := range topicsOf(chosen) {
			found, err := resolvePosition(ctx, r.target.to, r.client, topic, byTopic[topic])
			if err != nil {
				return err
			}
			for p, offset := range found {
				at[partitionKey{topic, p}] = offset
			}
		}
	}
	for _, key := range keys {
		row, err := r.planPartition(key, byTopic[key.topic][key], at[key])
		if err != nil {
			return err
		}
		r.rows = append(r.rows, row)
	}
	return nil
}

// errorPrefix returns the error message prefix that identifies the group and partition.
func (r *resetter) errorPrefix(key partitionKey) string {
	return fmt.Sprintf("reset offsets of group %s, topic %s partition %d", r.group, key.topic, key.partition)
}

// partitions returns the sorted partitions to reset. A nonexistent partition is an error if --topic names it. If it
// comes from the committed offsets or the file, it is skipped with a warning.
func (r *resetter) partitions(ctx context.Context) ([]partitionKey, error) {
	known := map[partitionKey]bool{} // partitions that have an offset in the group or the file
	for key := range r.commits {
		known[key] = true
	}
	if r.target.kind == toFile {
		clear(known)
		for key := range r.target.file {
			known[key] = true
		}
	}
	topics := r.scope.topics()
	if len(topics) == 0 {
		topics = topicsOf(known)
	}
	if len(topics) == 0 {
		return nil, cli.NotFoundErrorf("group %q has no committed offsets: select topics with --topic", r.group)
	}
	numbers, err := r.client.partitionNumbers(ctx, topics)
	if err != nil {
		return nil, err
	}
	chosen := map[partitionKey]bool{}
	for topic, partitions := range r.scope {
		if partitions == nil {
			partitions = numbers[topic]
		}
		if len(numbers[topic]) == 0 {
			return nil, cli.NotFoundErrorf("reset offsets of group %s: topic %q does not exist: "+
				"see felixctl topic list", r.group, topic)
		}
		for _, p := range partitions {
			key := partitionKey{topic, p}
			if !slices.Contains(numbers[topic], p) {
				return nil, cli.NotFoundErrorf("reset offsets of group %s: "+
					"%s has no partition %d (partition count: %d)", r.group, topic, p, len(numbers[topic]))
			}
			if r.target.kind != toFile || known[key] {
				chosen[key] = true
			}
		}
	}
	if len(r.scope) == 0 {
		for _, key := range sortedPartitions(known) {
			if !slices.Contains(numbers[key.topic], key.partition) {
				r.app.Warnf("%s partition %d does not exist: skipped", key.topic, key.partition)
				continue
			}
			chosen[key] = true
		}
	}
	if len(chosen) == 0 {
		return nil, cli.NotFoundErrorf("reset offsets of group %s: no partitions to reset", r.group)
	}
	return sortedPartitions(chosen), nil
}

// partitionNumbers returns the sorted partition numbers of each topic. Nonexistent topics are omitted.
func (c *kafkaClient) partitionNumbers(ctx context.Context, topics []string) (map[string][]int32, error) {
	details, err := c.admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, kafkaError("look up topics", err, "")
	}
	out := map[string][]int32{}
	for _, topic := range topics {
		t, ok := details[topic]
		switch {
		case !ok || errors.Is(t.Err, kerr.UnknownTopicOrPartition):
		case t.Err != nil:
			return nil, kafkaError("look up topic "+topic, t.Err, "")
		default:
			out[topic] = t.Partitions.Numbers()
		}
	}
	return out, nil
}

// planPartition computes the new offset of one partition. For a toPosition target, at is the resolved position.
func (r *resetter) planPartition(key partitionKey, s logRange, at int64) (*ResetRow, error) {
	current, has := r.commits[key]
	row := &ResetRow{
		Topic: key.topic, Partition: key.partition, Old: -1, Start: s.start, End: s.end, Result: resultPlanned,
	}
	if has {
		row.Old = current.offset
	}
	requested := at
	switch r.target.kind {
	case toPosition:
		if row.New = at; r.target.to.Kind == recordio.FromOffset {
			requested = r.target.to.Value
		}
	case toShifted:
		if !has {
			return nil, cli.NotFoundErrorf("%s: no committed offset to shift: use a target other than --shift-by",
				r.errorPrefix(key))
		}
		requested = saturatingAdd(current.offset, r.target.shift)
	case toCurrent:
		if row.New = s.end; has {
			row.New = current.offset // keep the offset even if it is out of range
		} else {
			row.Note = "no committed offset; using the high watermark"
		}
		requested = row.New
	case toFile:
		requested = r.target.file[key].offset
	}
	if r.target.kind == toShifted || r.target.kind == toFile {
		row.New = min(max(requested, s.start), s.end)
	}
	if row.New != requested {
		row.Note = fmt.Sprintf("%d is out of range", requested)
	}
	switch {
	case r.target.kind == toFile && row.New == requested:
		row.metadata = r.target.file[key].metadata
	case has && row.New == current.offset:
		row.metadata = current.metadata // an unchanged offset keeps its metadata
	}
	return row, nil
}

// saturatingAdd returns offset + by, or math.MaxInt64 if the sum overflows.
func saturatingAdd(offset, by int64) int64 {
	if by > 0 && offset > math.MaxInt64-by {
		return math.MaxInt64
	}
	return offset + by // offset is never negative, so the sum cannot underflow
}

var errPartitionOmitted = errors.New("the partition is missing from the server's response")

// commit commits the planned offsets and stores the result in each row. The request has no member ID and generation -1,
// so the broker rejects it if a member has joined since the group was checked.
func (r *resetter) commit(ctx context.Context) error {
	offsets := kadm.Offsets{}
	for _, row := range r.rows {
		// The old leader epoch does not apply to the new offset.
		offsets.Add(kadm.Offset{
			Topic: row.Topic, Partition: row.Partition, At: row.New, LeaderEpoch: -1,
			Metadata: row.metadata,
		})
	}
	responses, err := r.client.admin.CommitOffsets(ctx, r.group, offsets)
	if err != nil {
		err = kafkaError("reset offsets of group "+r.group, err, "")
		for _, row := range r.rows {
			row.Result, row.Error = cli.ResultFailed, err.Error()
		}
		return err
	}
	var failed error
	causes := map[error]bool{} // distinct results; nil stands for success
	topics := map[partitionKey]bool{}
	for _, row := range r.rows {
		key := partitionKey{row.Topic, row.Partition}
		resp, ok := responses.Lookup(row.Topic, row.Partition)
		if !ok {
			resp.Err = errPartitionOmitted
		}
		causes[resp.Err], topics[key] = true, true
		if row.Result = resultReset; resp.Err != nil {
			err := kafkaError(r.errorPrefix(key), resp.Err, "")
			row.Result, row.Error = cli.ResultFailed, err.Error()
			failed = errors.Join(failed, err)
		}
	}
	if len(causes) == 1 && failed != nil {
		for cause := range causes { // every partition failed with the same error, so report it once
			return kafkaError(fmt.Sprintf("reset offsets of group %s in %s", r.group, strings.Join(topicsOf(topics), ", ")), cause, "")
		}
	}
	return failed
}

// print prints the planned or applied changes, followed by a notice if this was a dry run. exists is false if the reset
// would create the group.
func (r *resetter) print(executed, exists bool) error {
	out := struct {
		Group      string      `json:"group"`
		DryRun     bool        `json:"dry_run"`
		Partitions []*ResetRow `json:"partitions"`
	}{r.group, !executed, r.rows}
	header := []string{"TOPIC", "PARTITION", "BEFORE", "AFTER", "CHANGE", "START", "HIGH WATERMARK", "RESULT"}
	noted := slices.ContainsFunc(r.rows, func(row *ResetRow) bool { return row.Note != "" })
	if noted {
		header = append(header, "NOTE")
	}
	rows := make([][]string, len(r.rows))
	for i, row := range r.rows {
		change := "-"
		switch {
		case row.Old == row.New:
			change = "0"
		case row.Old >= 0:
			change = fmt.Sprintf("%+d", row.New-row.Old)
		}
		rows[i] = []string{
			row.Topic, fmt.Sprint(row.Partition), cli.IntOrDash(row.Old), fmt.Sprint(row.New), change,
			cli.IntOrDash(row.Start), cli.IntOrDash(row.End), row.Result,
		}
		if noted {
			rows[i] = append(rows[i], row.Note)
		}
	}
	err := r.app.PrintResult(out, header, rows)
	if !executed {
		if !exists {
			r.app.Infof("group %s does not exist yet: --execute will create it", r.group)
		}
		r.app.Infof("dry run: nothing was changed; add --execute to reset the offsets of group %s", r.group)
	}
	return err
}
