package queuecmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/internal/readahead"
)

// JobInfoRow is one entry in the output of "queue jobs". It has no content if the job is finished or has no record.
type JobInfoRow struct {
	Shard       uint32      `json:"partition"`
	Offset      int64       `json:"offset"`
	State       string      `json:"state"`
	Attempts    int         `json:"attempts"`
	DueMs       int64       `json:"due_ms,omitempty"`
	Worker      string      `json:"worker,omitempty"`
	Blocker     *int64      `json:"blocker,omitempty"`
	Reason      string      `json:"reason,omitempty"`
	LastFailure *FailureRow `json:"last_failure,omitempty"`
	*recordio.Content
}

// FailureRow is the latest error that was reported for a job.
type FailureRow struct {
	Error   string `json:"error"`
	Worker  string `json:"worker,omitempty"`
	Attempt int    `json:"attempt"`
	AtMs    int64  `json:"at_ms"`
}

func failureRow(f *client.JobFailure) *FailureRow {
	if f == nil {
		return nil
	}
	return &FailureRow{f.Error, f.Worker, f.Attempt, f.Time.UnixMilli()}
}

// cell describes f, which may be nil, for a table. Another client has written its text.
func (f *FailureRow) cell() string {
	if f == nil {
		return "-"
	}
	origin := "attempt " + strconv.Itoa(f.Attempt)
	if f.Worker != "" {
		origin += " on " + f.Worker
	}
	return cli.EscapeUnprintable(origin + ": " + f.Error)
}

// jobLister prints jobs.
type jobLister struct {
	*cli.ListWriter
	decoder recordio.Decoder
	count   int
}

// decodeJob returns the record of j, which must have one.
func decodeJob(d *recordio.Decoder, j *client.JobInfo) *recordio.Record {
	stored := nativeconn.NewRecord(j.Record.Key, j.Record.Value, j.Record.Headers)
	stored.Partition, stored.Offset = int32(j.Shard), j.Offset
	return d.Decode(stored)
}

func (l *jobLister) add(j client.JobInfo) error {
	row := JobInfoRow{
		Shard: j.Shard, Offset: j.Offset, State: string(j.State), Attempts: j.Attempts, Worker: j.Worker, Reason: j.Reason,
		LastFailure: failureRow(j.LastFailure), Blocker: j.Blocker,
	}
	l.count++
	state := row.State
	if j.Blocker != nil {
		state += " by " + JobRow{Shard: j.Shard, Offset: *j.Blocker}.id()
	}
	var due, key, value string
	if !j.Due.IsZero() {
		row.DueMs, due = j.Due.UnixMilli(), j.Due.UTC().Format(time.RFC3339)
	}
	if j.Record != nil {
		rec := decodeJob(&l.decoder, &j)
		row.Content, key, value = new(recordio.ContentOf(rec)), string(rec.Key), string(rec.Value)
	}
	// The columns have a limited width, so that the error stays in view.
	short := func(text string) string {
		if start := fmt.Sprintf("%.40s", text); len(start) < len(text) {
			text = start + "..."
		}
		return cli.OrDash(cli.EscapeUnprintable(text))
	}
	return l.Add(row, JobRow{Shard: j.Shard, Offset: j.Offset}.id(), short(state), strconv.Itoa(j.Attempts),
		short(due), short(j.Worker), short(key), short(value), row.LastFailure.cell())
}

func (a *app) queueJobsCommand() *cobra.Command {
	var l jobLister
	var state string
	var limit int
	var search jobSearch
	cmd := &cobra.Command{
		Use: "jobs TOPIC GROUP [PARTITION:OFFSET...]", Short: "Show jobs with their state and their last error",
		Long: `List a queue group's unfinished jobs in the order of their offsets, or show the named jobs in any state.
This claims nothing. A job is ready, waiting for its time or a retry, blocked by an earlier job of its key, claimed,
dead or finished. The table shortens keys and values; -o json has them whole.

--filter searches the unfinished jobs and the dead letters. It takes the conditions of consume --filter, and also
the field error. A search that is interrupted, or that reaches --limit, prints the --from that continues it.`,
		Args: cli.MinArgs(2), Example: "  felixctl queue jobs emails senders --state waiting\n" +
			"  felixctl queue jobs emails senders 0:42\n" +
			`  felixctl queue jobs emails senders --filter 'value.customer = "c17" or error contains "timeout"'`,
	}
	cmd.Flags().StringVar(&state, "state", "", "list only the jobs that are ready, waiting, blocked, claimed or dead")
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of jobs to list; 0 lists all")
	l.decoder.Register(cmd.Flags())
	search.register(cmd.Flags())
	return a.withQueue(cmd, func(ctx context.Context, q *queueTarget, args []string) error {
		named, err := parseJobs(args)
		switch err := cmp.Or(err, search.parse()); {
		case err != nil:
			return err
		case limit < 0:
			return cli.UsageErrorf("--limit must not be negative")
		case len(named) > 0 && (state != "" || search.filter != nil || cmd.Flags().Changed("limit")):
			return cli.UsageErrorf("pass either jobs as PARTITION:OFFSET, or --state, --filter and --limit")
		}
		l.decoder.Topic = q.stream.String()
		if err := l.decoder.Open(a.App, cmd, !a.WantsJSON()); err != nil {
			return err
		}
		defer l.decoder.Close()
		if q.isNew(ctx) {
			a.Warnf("%s has not been polled, so these are the jobs that it would start with: see felixctl queue ls", q.name)
		}
		l.ListWriter = a.NewListWriter("JOB", "STATE", "ATTEMPTS", "DUE", "WORKER", "KEY", "VALUE", "LAST ERROR")
		if search.filter != nil {
			err := search.run(ctx, a, q, &l.decoder, client.JobState(state), cmp.Or(limit, math.MaxInt), l.add)
			if err != nil && l.count == 0 {
				return err // an empty list would suggest that no job matches
			}
			return cmp.Or(l.Finish(), err)
		}
		if len(named) == 0 {
			return a.listJobs(ctx, q, &l, client.JobState(state), cmp.Or(limit, math.MaxInt))
		}
		var failed error // does not hide the other jobs
		read := func(ctx context.Context, i int) (client.JobInfo, error) {
			info, err := q.Job(ctx, named[i].Shard, named[i].Offset)
			return info, q.conn.WrapQueueError(ctx, q.name+", job "+rowOf(named[i]).id(), err)
		}
		for info, err := range readahead.Each(ctx, len(named), concurrentRequests, read) {
			if err != nil {
				failed = cmp.Or(failed, err)
			} else if err := l.add(info); err != nil {
				return err
			}
		}
		if l.count == 0 {
			return failed
		}
		return cmp.Or(l.Finish(), failed)
	})
}

// jobPage is a part of the jobs of one shard.
type jobPage struct {
	shard uint32
	jobs  []client.JobInfo
	next  int64
}

func (a *app) listJobs(ctx context.Context, q *queueTarget, l *jobLister, state client.JobState, limit int) error {
	const pageSize = 1000
	read := func(ctx context.Context, shard uint32, from int64, wanted int) (jobPage, error) {
		// One job beyond the limit shows whether the list is complete.
		o := client.JobsOptions{State: state, From: from, Limit: min(wanted, pageSize-1) + 1}
		jobs, next, err := q.Jobs(ctx, shard, o)
		return jobPage{shard, jobs, next}, err
	}
	readFirst := func(ctx context.Context, shard uint32) (jobPage, error) { return read(ctx, shard, 0, limit) }
	left := limit
	for page, err := range readShards(ctx, q, readFirst) {
		if err != nil {
			return err
		}
		for {
			for _, j := range page.jobs {
				if left--; left < 0 {
					err := l.Finish()
					a.Warnf("only the first %d jobs are listed: raise --limit, or pass 0 for all", limit)
					return err
				}
				if err := l.add(j); err != nil {
					return err
				}
			}
			if page.next == client.NoOffset {
				break
			}
			if page, err = read(ctx, page.shard, page.next, left); err != nil {
				return q.wrapError(ctx, page.shard, err)
			}
		}
	}
	return l.Finish()
}
