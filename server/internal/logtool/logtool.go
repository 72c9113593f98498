package logtool

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/recovery"
)

// progressInterval is the time between progress messages.
const progressInterval = 2 * time.Second

// Check describes one run of the tool.
type Check struct {
	log.InspectOptions
	DataDir  string
	JSON     bool      // print a Report instead of a table
	Segments bool      // list segments below the table
	Out      io.Writer // receives the report
	Progress io.Writer
}

// Run inspects the data directory, prints a report and returns the worst verdict.
func (c *Check) Run() (log.Verdict, error) {
	release, err := datadir.AcquireShared(c.DataDir)
	if err != nil {
		return 0, err
	}
	defer release()

	start := time.Now()
	found, err := c.inspect()
	if err != nil {
		return 0, err
	}
	return found.verdict(), c.print(found, time.Since(start))
}

// result holds the findings about the logs and about the rest of the data directory.
type result struct {
	*log.Report
	state *recovery.State
}

func (r result) verdict() log.Verdict { return max(r.Verdict(), r.state.Verdict()) }

func (c *Check) inspect() (result, error) {
	state, err := recovery.Check(c.DataDir)
	if err != nil {
		return result{}, err
	}
	state.CheckDevKeys()
	start := time.Now()
	lastProgress := start
	report, err := state.InspectLogs(c.InspectOptions, func(done, total int, _ *log.ShardReport) {
		if now := time.Now(); now.Sub(lastProgress) >= progressInterval && done < total {
			lastProgress = now
			_, _ = fmt.Fprintf(c.Progress, "checked %d of %d logs in %s\n", done, total, now.Sub(start).Round(time.Second))
		}
	})
	return result{report, state}, err
}

// parseTopicID parses a topic ID given as a directory name or, like Kafka's tools print it, as URL-safe base64.
func parseTopicID(text string) (ids.TopicID, error) {
	id, err := ids.ParseTopicID(text)
	if err == nil {
		return id, nil
	}
	raw, notBase64 := base64.RawURLEncoding.DecodeString(strings.TrimRight(text, "="))
	if notBase64 != nil || len(raw) != len(id) {
		return id, err
	}
	return ids.TopicID(raw), nil
}

// ParseShards converts TOPIC-ID[/PARTITION] arguments to a shard filter. Without arguments it returns nil, which
// selects all shards.
func ParseShards(args []string) (func(ids.ShardID) bool, error) {
	if len(args) == 0 {
		return nil, nil
	}
	topics := map[ids.TopicID]bool{}
	shards := map[ids.ShardID]bool{}
	for _, arg := range args {
		text, number, one := strings.Cut(arg, "/")
		topic, err := parseTopicID(text)
		if err != nil {
			return nil, fmt.Errorf("%q is not TOPIC-ID[/PARTITION] (use a directory name under shards/ or a base64 "+
				"ID): %w", arg, err)
		}
		if !one {
			topics[topic] = true
			continue
		}
		id, ok := ids.ParseShardDir(topic, number)
		if !ok {
			return nil, fmt.Errorf("%q: invalid partition %q", arg, number)
		}
		shards[id] = true
	}
	return func(s ids.ShardID) bool { return topics[s.Topic] || shards[s] }, nil
}

func (c *Check) print(r result, elapsed time.Duration) error {
	if c.JSON {
		enc := json.NewEncoder(c.Out)
		enc.SetIndent("", "  ")
		return enc.Encode(reportJSON(r, elapsed))
	}
	w := tabwriter.NewWriter(c.Out, 0, 0, 2, ' ', 0)
	var total, read int64
	counts := map[log.Verdict]int{}
	// Flush reports write errors.
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
	line("LOG\tVERDICT\tSTART\tEND\tDURABLE\tEPOCH\tSEGMENTS\tBYTES\tCHECKED\tNAME")
	line("journal\t%s\t\t\t\t\t\t\t\t", r.JournalVerdict)
	for i := range r.Shards {
		s := &r.Shards[i]
		counts[s.Verdict]++
		total, read = total+s.Bytes, read+s.Scanned
		line("%s\t%s\t%d\t%d\t%s\t%s\t%d\t%d\t%d\t%s", s.Shard, s.Verdict, s.Start, s.End,
			orDash(int64(s.Mark)), orDash(int64(s.Epoch)), len(s.Segments), s.Bytes, s.Scanned, r.state.Name(s.Shard))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return c.printDetails(r, fmt.Sprintf("%d logs with %d bytes, %d checked in %s: %d clean, %d would be repaired, "+
		"%d damaged, %d would be refused\n",
		len(r.Shards), total, read, elapsed.Round(time.Millisecond), counts[log.Clean], counts[log.WouldRepair],
		counts[log.Damaged], counts[log.WouldRefuse]))
}

// printDetails prints segments, findings and the summary below the table.
func (c *Check) printDetails(r result, summary string) error {
	var b strings.Builder
	if c.Segments {
		for i := range r.Shards {
			for _, s := range r.Shards[i].Segments {
				state := "active"
				if s.Sealed {
					state = "sealed"
				}
				fmt.Fprintf(&b, "segment %s %020d to %d, %d bytes, %s\n",
					r.Shards[i].Shard, s.Base, s.End, s.Bytes, state)
			}
		}
	}
	b.WriteString(r.findings() + summary)
	if r.verdict() >= log.Damaged {
		fmt.Fprintf(&b, "To see what can be recovered, run: felix log repair %s\n", c.DataDir)
	}
	_, err := io.WriteString(c.Out, b.String())
	return err
}

// findings formats all findings, one per line.
func (r result) findings() string {
	var b strings.Builder
	for _, f := range r.state.Findings {
		fmt.Fprintf(&b, "%s: %s: %s\n", f.Verdict, f.File, f.Reason)
	}
	finding := func(f *log.Finding) {
		fmt.Fprintf(&b, "%s: %s at %d: %s", f.Verdict, f.File, f.Position, f.Reason)
		switch {
		case f.Regions == 1:
			fmt.Fprintf(&b, " (1 corrupt region, %d bytes)", f.Bytes)
		case f.Regions > 1:
			fmt.Fprintf(&b, " (first of %d corrupt regions, %d bytes)", f.Regions, f.Bytes)
		case f.Bytes > 0:
			fmt.Fprintf(&b, " (%d bytes)", f.Bytes)
		}
		b.WriteString("\n")
	}
	for i := range r.Journal {
		finding(&r.Journal[i])
	}
	for i := range r.Shards {
		for j := range r.Shards[i].Findings {
			finding(&r.Shards[i].Findings[j])
		}
	}
	return b.String()
}

// orDash formats n, or returns "-" if n is negative, meaning unknown.
func orDash(n int64) string {
	if n < 0 {
		return "-"
	}
	return strconv.FormatInt(n, 10)
}
