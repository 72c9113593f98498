package topiccmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// VerifyResult is the output of "topic verify" for one topic.
type VerifyResult struct {
	Topic      string `json:"topic"`
	Partitions int    `json:"partitions"` // that were checked
	Objects    int64  `json:"objects"`
	Bytes      int64  `json:"size_bytes"`
	// Damage has an entry for each missing or corrupt object, and Failed one for each partition that was not checked.
	Damage []FailedPartition `json:"damage,omitempty"`
	Failed []FailedPartition `json:"failed,omitempty"`
	// Lost has the damaged offsets that are no longer on disk.
	Lost []LostRange `json:"lost,omitempty"`
}

// LostRange is a range of offsets that can no longer be read.
type LostRange struct {
	Partition int `json:"partition"`
	apitypes.OffsetRange
}

func (a *app) topicVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify [NAME...]", Short: "Check the objects of tiered topics in the object store",
		Long: `Check that the object store has every object of a tiered topic, with the right size. Without a name,
check all tiered topics of the tenant. The brokers access the store, and change nothing.

The command names each missing or corrupt object. The exit status is 1 if there is one, or if a partition could not be
checked. It requires the control API and stream.manage on the topic.`,
		Example: "  felixctl topic verify orders --read-all", ValidArgsFunction: kafkaconn.CompleteTopics(a.App),
	}
	readAll := cmd.Flags().Bool("read-all", false, "also download every object and verify its checksums")
	cmd.RunE = a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, args []string) error {
		if err := a.requireControl("topic verify"); err != nil {
			return err
		}
		streams, err := a.tieredStreams(ctx, args)
		if err != nil {
			return err
		}
		results := make([]VerifyResult, len(streams))
		for i := range streams {
			if results[i], err = a.verify(ctx, &streams[i], *readAll); err != nil {
				return err
			}
		}
		return a.printVerified(results)
	})
	return cmd
}

// tieredStreams returns the named topics, which must be tiered, or all tiered ones if there are no names.
func (a *topicAdmin) tieredStreams(ctx context.Context, names []string) (streams []apitypes.Stream, _ error) {
	if len(names) == 0 {
		for s, err := range cli.ListItems[apitypes.Stream](ctx, a.control, cli.StreamsPath(a.control), nil) {
			if err != nil {
				return nil, cli.WithOp("list topics", err)
			}
			if s.Tiered && a.Selects(s.Namespace) {
				streams = append(streams, s)
			}
		}
		return streams, nil
	}
	topics, err := a.find(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		s, err := a.control.Stream(ctx, t.name)
		if err != nil {
			return nil, cli.WithOp("look up topic "+t.name.String(), err)
		}
		if !s.Tiered {
			return nil, cli.RejectedErrorf("%s is not tiered, so it has no objects to verify: "+
				"remote.storage.enable is not set", t.name)
		}
		streams = append(streams, *s)
	}
	return streams, nil
}

// verify checks one partition at a time. A partition that cannot be checked does not hide the damage of the others.
func (a *topicAdmin) verify(ctx context.Context, s *apitypes.Stream, readAll bool) (VerifyResult, error) {
	result := VerifyResult{Topic: ids.StreamName(s.Namespace, s.Stream)}
	path := a.control.TenantPath("namespaces", s.Namespace, "streams", s.Stream, "tier", "check")
	line, began := a.NewStatusLine(), time.Now()
	defer line.Close()
	showProgress := func() {
		line.Set(fmt.Sprintf("%s: checked %d of %s, %s of %s, in %s", result.Topic, result.Partitions,
			units.CountNoun(s.Shards, "partition"), units.FormatBytes(result.Bytes),
			units.FormatBytes(max(s.RemoteBytes, result.Bytes)), time.Since(began).Round(time.Second)))
	}
	for p := range s.Shards {
		query := url.Values{"shard": {strconv.Itoa(p)}, "read_all": {strconv.FormatBool(readAll)}, "id": {rand.Text()}}
		var check apitypes.TierCheck
		var err error
		for err == nil && !check.Done { // the server waits before it responds that the check is not done
			showProgress()
			err = a.control.Do(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &check)
		}
		if err != nil {
			status := cli.ExitStatusOf(err)
			if ctx.Err() != nil || status == cli.ExitRejected || status == cli.ExitNotFound {
				return result, cli.WithOp("verify topic "+result.Topic, err)
			}
			result.Failed = append(result.Failed, FailedPartition{int32(p), err.Error()})
			continue
		}
		result.Partitions++
		result.Objects += check.Objects
		result.Bytes += check.Bytes
		for _, lost := range check.Lost {
			result.Lost = append(result.Lost, LostRange{p, lost})
		}
		for _, text := range check.Damage {
			result.Damage = append(result.Damage, FailedPartition{int32(p), text})
		}
	}
	showProgress()
	return result, nil
}

// printVerified prints the results, and returns an error unless all topics are intact.
func (a *app) printVerified(results []VerifyResult) error {
	var rows, problems [][]string
	damaged, failed := 0, 0
	for _, r := range results {
		state := "intact"
		for _, f := range r.Failed {
			state = "incomplete"
			problems = append(problems, []string{r.Topic, fmt.Sprint(f.Partition), "not checked: " + f.Error})
		}
		for _, d := range r.Damage {
			state = "DAMAGED"
			problems = append(problems, []string{r.Topic, fmt.Sprint(d.Partition), d.Error})
		}
		damaged, failed = damaged+len(r.Damage), failed+len(r.Failed)
		rows = append(rows,
			[]string{r.Topic, fmt.Sprint(r.Partitions), fmt.Sprint(r.Objects), units.FormatBytes(r.Bytes), state})
	}
	if err := a.PrintResult(results, []string{"TOPIC", "PARTITIONS", "OBJECTS", "SIZE", "STATE"}, rows); err != nil {
		return err
	}
	if len(problems) > 0 && !a.WantsJSON() {
		if err := a.PrintSeparator(true); err != nil {
			return err
		}
		if err := a.PrintTable([]string{"TOPIC", "PARTITION", "PROBLEM"}, problems); err != nil {
			return err
		}
	}
	switch {
	case damaged > 0:
		return fmt.Errorf("found %s: %s", units.CountNoun(damaged, "damaged object"), apitypes.TierDamageRemedy)
	case failed > 0:
		return fmt.Errorf("could not check %s", units.CountNoun(failed, "partition"))
	case len(results) == 0:
		a.Infof("no topic is tiered")
	}
	return nil
}
