package console

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

const (
	jobsPerPage   = 20
	allUnfinished = "unfinished"
)

// jobRow is the record of a job or a dead letter.
type jobRow struct{ row }

// ID returns the job's name in felixctl.
func (j jobRow) ID() string { return fmt.Sprintf("%d:%d", j.Shard, j.Offset) }

var errNoJobRecord = notFound("The record was deleted, or cannot be read.")

func newJobRow(r *request, info *client.JobInfo) jobRow {
	j := row{Shard: int32(info.Shard), Offset: info.Offset}
	switch {
	case info.State == client.StateFinished:
		j.Error = "The job was acknowledged, cancelled, skipped or deleted."
	case info.Record == nil:
		j.Error = messageOf(errNoJobRecord)
	default:
		decoded, err := r.decodedRow(recordOfJob(info), previewBytes)
		if err == nil {
			return jobRow{decoded}
		}
		j.Error = messageOf(err)
	}
	return jobRow{j}
}

// recordOfJob requires that j has a record.
func recordOfJob(j *client.JobInfo) *record {
	e := j.Record
	return &record{
		shard: int32(j.Shard), offset: e.Offset, time: e.Time, key: e.Key, value: e.Value, headers: headersOf(e.Headers),
	}
}

// decodedRow decodes up to limit bytes of rec. It uses a read slot to limit the memory for that.
func (r *request) decodedRow(rec *record, limit int) (row, error) {
	r.schemas.resolve(r.ctx, rec)
	release, err := r.acquireRead(r.ctx)
	if err != nil {
		return row{}, err
	}
	defer release()
	return r.rowLayout(limit).newRow(rec), nil
}

func parseJob(text string) (client.Job, error) {
	before, after, _ := strings.Cut(text, ":")
	shard, shardErr := strconv.ParseUint(before, 10, 32)
	offset, offsetErr := strconv.ParseUint(after, 10, 63)
	if shardErr != nil || offsetErr != nil {
		return client.Job{}, invalid("A position has the form PARTITION:OFFSET, for example 0:42.")
	}
	return client.Job{Shard: uint32(shard), Offset: int64(offset)}, nil
}

// listedJob is a job with its record. Info has no record, so that a page retains only the previews.
type listedJob struct {
	jobRow
	Info client.JobInfo
}

type jobList struct {
	queue
	Jobs    []listedJob
	States  []option
	Search  jobSearch
	Command string
	Problem string // why the list is incomplete
}

func loadJobs(r *request) (any, error) {
	var list jobList
	var err error
	if list.queue, err = r.describeQueue(); err != nil {
		return nil, err
	}
	q, err := r.queue(auth.WatchQueue)
	if err != nil {
		return nil, err
	}
	command, state := r.queueCommand("jobs"), cmp.Or(r.value("state"), allUnfinished)
	list.States = options(state, []string{allUnfinished, "ready", "waiting", "blocked", "claimed"})
	if state == allUnfinished {
		state = ""
	}
	if id := r.value("job"); id != "" {
		list.Command, err = command.arg(id).String(), list.loadOne(r, q, id)
	} else {
		list.Command = command.flag("state", state).flag("filter", r.value("filter")).String()
		err = list.Search.run(r, list.queue, q, client.JobState(state), func(j client.JobInfo) { list.add(r, j) })
	}
	list.Problem = messageOf(err)
	// The end of a search must not start it again.
	isPastEnd := err == nil && len(list.Jobs) == 0 && list.Search.NextCursor == ""
	if isPastEnd && r.value("filter") == "" && r.value("searching") == "" && r.dropCursor() {
		return loadJobs(r)
	}
	return list, nil
}

func (l *jobList) loadOne(r *request, q *client.Queue, id string) error {
	job, err := parseJob(id)
	if err != nil {
		return err
	}
	if int(job.Shard) >= len(l.Shards) {
		return notFound("The topic has no partition %d.", job.Shard)
	}
	info, err := q.Job(r.ctx, job.Shard, job.Offset)
	if err == nil {
		l.add(r, info)
	}
	return err
}

func (l *jobList) add(r *request, info client.JobInfo) {
	j := listedJob{newJobRow(r, &info), info}
	j.Info.Record = nil
	l.Jobs = append(l.Jobs, j)
}
