package console

import (
	"cmp"
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
)

const deadLettersPerPage = jobsPerPage

type deadLetter struct {
	jobRow
	Failure client.DeadLetter
}

type deadLetterList struct {
	queue
	Letters []deadLetter
	Search  jobSearch
	Problem string // why a search is incomplete
}

// seenLetters holds what a page has shown of a shard's dead letters.
type seenLetters struct {
	Shard         uint32
	Count, UnixMs int64
}

// All returns the preview of an action on all dead letters. format has a verb for their number.
func (list deadLetterList) All(format string) preview {
	var seen []seenLetters
	var total int64
	for shard, info := range list.infos {
		if total += info.DeadLetters; info.DeadLetters > 0 {
			seen = append(seen, seenLetters{uint32(shard), info.DeadLetters, info.UnixMs})
		}
	}
	text, err := json.Marshal(seen)
	p := preview{Request: string(text), Error: messageOf(err)}
	p.Summary = fmt.Sprintf(format, plural(total, "dead letter"))
	return p
}

func loadDeadLetters(r *request) (any, error) {
	from, err := parseJob(cmp.Or(r.value("cursor"), "0:0"))
	if err != nil {
		return nil, err
	}
	var list deadLetterList
	if list.queue, err = r.describeQueue(); err != nil {
		return nil, err
	}
	q, err := r.queue(auth.WatchQueue)
	if err != nil {
		return nil, err
	}
	if r.value("filter") != "" {
		list.Problem = messageOf(list.Search.run(r, list.queue, q, client.StateDead, func(j client.JobInfo) {
			list.Letters = append(list.Letters, deadLetter{newJobRow(r, &j), j.DeadLetter()})
		}))
		return list, nil
	}
	if err := list.loadPage(r, q, from); err != nil {
		return nil, err
	}
	if len(list.Letters) == 0 && r.dropCursor() {
		return loadDeadLetters(r)
	}
	return list, nil
}

func (list *deadLetterList) loadPage(r *request, q *client.Queue, from client.Job) error {
	for shard := from.Shard; int(shard) < len(list.Shards); shard, from.Offset = shard+1, 0 {
		if list.Shards[shard].DeadLetters == 0 {
			continue
		}
		limit := deadLettersPerPage - len(list.Letters) + 1 // the extra one starts the next page
		letters, err := q.DeadLettersFrom(r.ctx, shard, from.Offset, limit)
		if err != nil {
			return err
		}
		for _, l := range letters {
			letter := deadLetter{jobRow{row{Shard: int32(shard), Offset: l.Offset}}, l}
			if len(list.Letters) == deadLettersPerPage {
				list.Search.NextCursor = letter.ID()
				return nil
			}
			// One at a time, because a record may be large. Unlike a read of the topic, this needs only the queue's permission.
			if info, err := q.Job(r.ctx, shard, l.Offset); err != nil {
				letter.Error = messageOf(err)
			} else {
				letter.jobRow = newJobRow(r, &info)
			}
			list.Letters = append(list.Letters, letter)
		}
	}
	return nil
}

func downloadJob(r *request) error {
	defer r.limitTime()()
	job, err := parseJob(r.value("job"))
	if err != nil {
		return err
	}
	q, err := r.queueOfForm(auth.WatchQueue)
	if err != nil {
		return err
	}
	info, err := q.Job(r.ctx, job.Shard, job.Offset)
	if err != nil || info.Record == nil {
		return cmp.Or(err, errNoJobRecord)
	}
	r.attach(fmt.Sprintf("%s-%d-%d", streamName(r), job.Shard, job.Offset), info.Record.Value)
	return nil
}

func deadLetterActions() map[string]action {
	const redriven, discarded = "Returned %s to the queue.", "Discarded %s."
	return map[string]action{
		"redrive": {
			command: func(r *request) command { return r.jobsCommand("redrive") },
			run:     func(r *request) (outcome, error) { return r.updateJobs(redriven, (*client.Queue).Redrive) },
		},
		"discard": {
			command: func(r *request) command { return r.jobsCommand("discard") },
			confirm: func(r *request) string { return strings.TrimPrefix(describeJobs(r.selectedJobs()), "job ") },
			run:     func(r *request) (outcome, error) { return r.updateJobs(discarded, (*client.Queue).Discard) },
		},
		"redrive-all": {
			command: func(r *request) command { return r.queueCommand("redrive").on("all", true) },
			run:     func(r *request) (outcome, error) { return r.updateAllJobs(redriven, (*client.Queue).RedriveSeen) },
		},
		"discard-all": {
			command: func(r *request) command { return r.queueCommand("discard").on("all", true).on("yes", true) },
			confirm: func(r *request) string { return r.path("group") },
			run:     func(r *request) (outcome, error) { return r.updateAllJobs(discarded, (*client.Queue).DiscardSeen) },
		},
	}
}

// selectedJobs returns the jobs of a form. Those in the body override those that a dialog has left in the URL.
func (r *request) selectedJobs() []string {
	_ = r.http.ParseForm() // submit reports a malformed form
	if r.http.PostForm.Has("job") {
		return r.http.PostForm["job"]
	}
	return r.http.Form["job"]
}

func describeJobs(names []string) string {
	if len(names) == 1 {
		return "job " + names[0]
	}
	return plural(int64(len(names)), "job")
}

func (r *request) jobsCommand(name string) command {
	c := r.queueCommand(name)
	c.args = append(c.args, r.selectedJobs()...)
	return c
}

// updateJobs applies act to each selected dead letter.
func (r *request) updateJobs(
	done string, act func(*client.Queue, context.Context, uint32, int64) error,
) (outcome, error) {
	names := r.selectedJobs()
	if len(names) == 0 || len(names) > deadLettersPerPage {
		return outcome{}, invalid("Select between 1 and %d jobs.", deadLettersPerPage)
	}
	q, err := r.queueOfForm(auth.ManageQueue)
	if err != nil {
		return outcome{}, err
	}
	var changed, failures []string
	for _, name := range names {
		job, err := parseJob(name)
		if err == nil {
			err = act(q, r.ctx, job.Shard, job.Offset)
		}
		switch {
		case err == nil:
			changed = append(changed, name)
		case len(names) == 1, len(changed) == 0 && statusOf(err) == http.StatusForbidden:
			return outcome{}, err
		default:
			failures = append(failures, "Job "+name+" failed: "+messageOf(err))
		}
	}
	if len(failures) > 0 {
		return outcome{}, invalid(done+" %s", describeJobs(changed), strings.Join(failures, " "))
	}
	next := (&view{request: r}).With("job", "", formIDField, "", topicIDField, "")
	return outcome{message: fmt.Sprintf(done, describeJobs(names)), next: next}, nil
}

// updateAllJobs applies act to the dead letters that the form's page has counted.
func (r *request) updateAllJobs(
	done string, act func(*client.Queue, context.Context, uint32, client.QueueInfo) (int, error),
) (outcome, error) {
	var seen []seenLetters
	if err := r.previewed(&seen); err != nil {
		return outcome{}, err
	}
	handle, err := r.queue(auth.ManageQueue)
	if err != nil {
		return outcome{}, err
	}
	var total atomic.Int64
	err = tryInParallel(len(seen), func(i int) error {
		n, err := act(handle, r.ctx, seen[i].Shard, client.QueueInfo{DeadLetters: seen[i].Count, UnixMs: seen[i].UnixMs})
		total.Add(int64(n))
		return err
	})
	if errors.Is(err, client.ErrUnsupported) {
		err = invalid(done+" %s", plural(total.Load(), "job"), messageOf(err))
	}
	return outcome{message: fmt.Sprintf(done, plural(total.Load(), "job")), next: r.queueLink() + "/dead-letters"}, err
}
