package queuecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/spf13/pflag"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/recordfilter"
	"github.com/felixlog/felix/internal/units"
)

// jobSearch finds the jobs of a queue that match --filter.
type jobSearch struct {
	text, from       string
	includeUndecoded bool

	filter    *recordfilter.Filter // nil if there is no search
	at        client.Job           // where the search continues
	undecoded int
}

func (s *jobSearch) register(fl *pflag.FlagSet) {
	fl.StringVar(&s.text, "filter", "",
		"list only jobs whose key, id, value, header or error meets this `condition`, such as 'key = \"c17\"'")
	fl.StringVar(&s.from, "from", "", "with --filter, continue a search at this `PARTITION:OFFSET`")
	fl.BoolVar(&s.includeUndecoded, "include-undecoded", false, "with --filter, also list the jobs that it cannot decode")
}

func (s *jobSearch) parse() (err error) {
	if s.filter, err = recordfilter.ParseForJobs(s.text); err != nil {
		return cli.UsageErrorf("invalid --filter %v", err)
	}
	if s.filter == nil && (s.from != "" || s.includeUndecoded) {
		return cli.UsageErrorf("--from and --include-undecoded require --filter")
	}
	s.at, err = parseJob(cmp.Or(s.from, "0:0"))
	return err
}

// run calls add for up to limit matches. If it stops before the end of the queue, it says how to continue.
func (s *jobSearch) run(
	ctx context.Context, a *app, q *queueTarget, decoder *recordio.Decoder, state client.JobState, limit int,
	add func(client.JobInfo) error,
) error {
	if int(s.at.Shard) >= len(q.shards) {
		return cli.UsageErrorf("--from names partition %d, but the topic has %d", s.at.Shard, len(q.shards))
	}
	ranges, err := mapShards(ctx, q, q.shards, concurrentRequests, q.Describe)
	if err != nil {
		return err
	}
	status, matches := a.NewStatusLine(), 0
	for int(s.at.Shard) < len(q.shards) && matches < limit && err == nil {
		var found int
		found, err = s.readPage(ctx, q, decoder, state, limit-matches, add)
		matches += found
		status.Set(fmt.Sprintf("searched %d%%, and found %s", s.percent(ranges), units.CountNoun(matches, "job")))
	}
	status.Close()
	if s.undecoded > 0 && !s.includeUndecoded {
		a.Warnf("%s could not be decoded, and may match too: list them with --include-undecoded",
			units.CountNoun(s.undecoded, "job"))
	}
	if int(s.at.Shard) < len(q.shards) && !errors.Is(err, client.ErrUnsupported) {
		a.Warnf("the search is incomplete: continue it with --from %s", rowOf(s.at).id())
	}
	return err
}

func (s *jobSearch) readPage(
	ctx context.Context, q *queueTarget, decoder *recordio.Decoder, state client.JobState, limit int,
	add func(client.JobInfo) error,
) (matches int, _ error) {
	// The page is full even if few matches are wanted, because most of its jobs may be undecided.
	o := client.JobsOptions{State: state, Filter: s.text, From: s.at.Offset, Limit: math.MaxInt}
	jobs, next, err := q.Jobs(ctx, s.at.Shard, o)
	if err != nil {
		return 0, q.wrapError(ctx, s.at.Shard, err)
	}
	for _, j := range jobs {
		if s.at.Offset = j.Offset; matches == limit {
			return matches, nil
		}
		if !s.selects(ctx, decoder, &j) {
			continue
		}
		if err := cmp.Or(ctx.Err(), add(j)); err != nil {
			return matches, err
		}
		matches++
	}
	if s.at.Offset = next; next == client.NoOffset {
		s.at = client.Job{Shard: s.at.Shard + 1}
	}
	return matches, nil
}

// selects applies the filter to a job that the server could not decide, because it does not decode schemas.
func (s *jobSearch) selects(ctx context.Context, decoder *recordio.Decoder, j *client.JobInfo) bool {
	if !j.Undecided {
		return true
	}
	if j.Record != nil {
		fields := decodeJob(decoder, j).Fields()
		if j.LastFailure != nil {
			fields.Failure = j.LastFailure.Error
		}
		if matches, err := s.filter.Match(context.WithoutCancel(ctx), fields); err == nil {
			return matches
		}
	}
	s.undecoded++
	return s.includeUndecoded
}

// percent estimates the progress from the offsets between each partition's first unfinished job and its end.
func (s *jobSearch) percent(ranges []client.QueueInfo) int64 {
	var done, total int64
	for shard, r := range ranges {
		first := max(r.Position, 0)
		size := max(r.End-first, 1)
		if total += size; uint32(shard) < s.at.Shard {
			done += size
		} else if uint32(shard) == s.at.Shard {
			done += min(max(s.at.Offset-first, 0), size-1)
		}
	}
	return 100 * done / total
}
