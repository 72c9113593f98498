package logtool

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/recovery"
)

// ErrNotConfirmed means that a repair is needed but was not applied.
var ErrNotConfirmed = errors.New("nothing was changed; answer yes or pass --yes to apply the repair")

// ErrReplicated means that damaged logs remain, which only the running node can repair.
var ErrReplicated = errors.New("replicated shards are not repaired offline: start the node, and it repairs " +
	"them from the other replicas; use --last-copy only if felixctl cluster status then advises it")

// ErrMissing means that replicated logs have lost all their files, which even LastCopy leaves to the running node.
var ErrMissing = errors.New("the files are missing, so there is nothing to repair: put them back, or start the node " +
	"and follow the advice of felixctl cluster status")

// Repair describes one run of "felix log repair".
type Repair struct {
	recovery.Options
	DataDir       string
	Yes           bool      // do not ask for confirmation
	In            io.Reader // supplies the confirmation; if nil, the plan is only printed
	Out, Progress io.Writer
}

// ParseNames converts the keys of a map from topic ID to name.
func ParseNames(names map[string]string) (map[ids.TopicID]string, error) {
	out := make(map[ids.TopicID]string, len(names))
	for text, name := range names {
		id, err := parseTopicID(text)
		if err != nil {
			return nil, fmt.Errorf("%q is not a topic ID: %w", text, err)
		}
		out[id] = name
	}
	return out, nil
}

// OnlyDamage is the value of a --last-copy flag that names no records.
const OnlyDamage = "only"

// ParseLastCopy parses TOPIC-ID/PARTITION[@OFFSET[,OFFSET]...] or OnlyDamage.
func ParseLastCopy(text string) (*recovery.LastCopy, error) {
	if text == OnlyDamage {
		return &recovery.LastCopy{Unnamed: true}, nil
	}
	invalid := fmt.Errorf("--last-copy: %q is not TOPIC-ID/PARTITION@OFFSET; copy it from felixctl cluster status", text)
	name, offsets, hasOffsets := strings.Cut(text, "@")
	id, partition, _ := strings.Cut(name, "/")
	topic, err := parseTopicID(id)
	shard, ok := ids.ParseShardDir(topic, partition)
	if err != nil || !ok {
		return nil, invalid
	}
	c := &recovery.LastCopy{Shard: shard}
	if !hasOffsets {
		return c, nil
	}
	for number := range strings.SplitSeq(offsets, ",") {
		offset, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return nil, invalid
		}
		c.Offsets = append(c.Offsets, ids.Offset(offset))
	}
	return c, nil
}

// Run verifies the data directory, prints a repair plan, and applies it once it is confirmed.
func (r *Repair) Run(ctx context.Context) (err error) {
	lock, err := datadir.AcquireExisting(r.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Release()) }()
	check := Check{InspectOptions: log.InspectOptions{VerifyAll: true}, DataDir: r.DataDir, Progress: r.Progress}
	found, err := check.inspect()
	if err != nil {
		return err
	}
	plan, err := found.state.Plan(ctx, found.Report, r.Options)
	if err != nil {
		return err
	}
	if len(plan.Deferred) > 0 {
		_, _ = fmt.Fprintf(r.Progress, "Also damaged, and not given up: %s.\nOnce started, the node copies what other "+
			"replicas have, and felixctl cluster status reports the rest.\n", strings.Join(plan.Deferred, ", "))
	}
	var remaining error
	if len(plan.Replicated) > 0 {
		remaining = fmt.Errorf("%s: %w", strings.Join(plan.Replicated, ", "), ErrReplicated)
	}
	if len(plan.Missing) > 0 {
		remaining = fmt.Errorf("%s: %w", strings.Join(plan.Missing, ", "), ErrMissing)
	}
	if len(plan.Steps) == 0 && remaining == nil && len(plan.Deferred) > 0 {
		return fmt.Errorf("the named log is not damaged: %w", recovery.ErrLastCopy)
	}
	if len(plan.Steps) == 0 && remaining != nil {
		return remaining
	} else if len(plan.Steps) == 0 {
		_, err := fmt.Fprintln(r.Out, "No repair is needed.")
		return errors.Join(err, r.warnAboutCommits(found))
	}
	if _, err := fmt.Fprintf(r.Out, "%s\nPlan:\n- %s\n\n", found.findings(),
		strings.Join(plan.Steps, "\n- ")); err != nil {
		return err
	}
	if !r.Yes && !r.confirm() {
		return ErrNotConfirmed
	}
	if err := plan.Apply(); err != nil {
		return fmt.Errorf("the repair is incomplete; remove the cause and run it again: %w", err)
	}
	done := "Repair complete."
	if _, err := os.Stat(plan.Quarantine()); err == nil {
		done += " The replaced files are in " + plan.Quarantine()
	}
	if _, err := fmt.Fprintln(r.Out, done); err != nil || remaining != nil || len(plan.Deferred) > 0 {
		return errors.Join(err, remaining)
	}
	check.VerifyAll = false
	if found, err = check.inspect(); err != nil {
		return err
	}
	return r.warnAboutCommits(found)
}

// warnAboutCommits lists the consumer groups whose committed offset is beyond the end of a log.
func (r *Repair) warnAboutCommits(found result) error {
	commits, err := found.state.CommitsBeyondEnd(found.Report)
	if len(commits) == 0 {
		return err
	}
	_, err = fmt.Fprintf(r.Out, "\nWarning: these consumer groups would skip new records:\n- %s\n"+
		"Start the node and, before their consumers, run for each:\n"+
		"  felixctl group reset-offsets GROUP --topic TOPIC:PARTITION --to-offset END --execute\n",
		strings.Join(commits, "\n- "))
	return err
}

func (r *Repair) confirm() bool {
	if r.In == nil {
		return false
	}
	_, _ = fmt.Fprint(r.Progress, "Apply this plan? [y/N] ")
	line, _ := bufio.NewReader(r.In).ReadString('\n') // no input means no
	answer := strings.ToLower(strings.TrimSpace(line))
	return answer == "y" || answer == "yes"
}
