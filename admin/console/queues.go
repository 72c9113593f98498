package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/queue/queuetypes"
)

const (
	// queueStreamsPerPage limits the streams whose queues an unsorted list shows.
	queueStreamsPerPage = 100
	maxQueueProblems    = 10
)

func queueScreens() []screen {
	const path = "/queues/{ns}/{stream}/{group}"
	name := func(r *request) string { return r.path("group") }
	return []screen{
		{path: "/queues", section: "queues", template: "queues", load: loadQueues},
		{path: "/queues/open", section: "queues", serve: openQueue},
		{
			path: path, section: "queues", template: "queue",
			load: loadQueue,
			actions: map[string]action{"delete": {
				command: func(r *request) command {
					return r.queueCommand("delete").on("yes", true).on("force", r.forced())
				},
				confirm: name, run: deleteQueue,
			}, "cancel": {
				command: func(r *request) command {
					return r.queueCommand("cancel").arg(cmp.Or(r.value("job"), "PARTITION:OFFSET"))
				},
				run: cancelJob,
			}},
		},
		{
			path: path + "/seek", section: "queues", template: "seek", load: loadQueueSeek,
			actions: map[string]action{"apply": {command: seekQueueCommand, confirm: name, run: seekQueue}},
		},
		{
			path: path + "/settings", section: "queues", template: "queue-settings", load: loadQueueSettings,
			actions: map[string]action{"configure": {command: configureQueueCommand, run: configureQueue}},
		},
		{path: path + "/jobs", section: "queues", template: "jobs", load: loadJobs},
		{path: path + "/download", section: "queues", serve: download(downloadJob)},
		{
			path: path + "/dead-letters", section: "queues", template: "dead-letters", load: loadDeadLetters,
			actions: deadLetterActions(),
		},
	}
}

func openQueue(r *request) error {
	defer r.limitTime()()
	s, err := findStream(r, r.value("stream"))
	if err == nil {
		r.redirect(link("queues", s.Namespace, s.Stream, r.value("group")))
	}
	return err
}

// queue is a queue group with its state on each shard.
type queue struct {
	Namespace, Stream, Group string
	Shards                   []apitypes.QueueGroup
	ReadOnly                 bool // a mirror copies the topic
	MayManage, MayConsume    bool
	Settings                 []apitypes.SettingRow
	StreamShards             int // Shards may omit those that the group has not used
	History                  []chartPoint
	Deletion                 preview
	TopicID                  string

	infos []client.QueueInfo // by shard; set by describeQueue
}

// StreamName returns the name of the queue's stream.
func (q queue) StreamName() string { return ids.StreamName(q.Namespace, q.Stream) }

// Link returns the queue's page.
func (q queue) Link() string { return link("queues", q.Namespace, q.Stream, q.Group) }

// Lag returns the number of unfinished records in a shard. It is -1 if the group has not used the shard.
func (queue) Lag(s apitypes.QueueGroup) int64 {
	if s.Position == client.NoOffset {
		return -1
	}
	return s.Lag
}

// Finished returns the number of offsets in a shard that need no further delivery.
func (queue) Finished(s apitypes.QueueGroup) int64 { return s.End - s.Lag }

type queueTotals struct{ queuetypes.Counts }

// OldestAge returns the age of the oldest unfinished record.
func (t queueTotals) OldestAge() string {
	if t.OldestUnixMs == 0 {
		return "–"
	}
	return units.FormatDuration(max(time.Since(time.UnixMilli(t.OldestUnixMs)), 0))
}

// Total adds up the shards that the group has used.
func (q queue) Total() (sum queueTotals) {
	for _, s := range q.Shards {
		sum.Add(s.Counts) // they are 0 on any other shard
	}
	return sum
}

// Coverage says which part of the stream the totals cover, or returns "" if they cover every shard.
func (q queue) Coverage() string {
	if used := q.usedShards(); used < q.StreamShards {
		return "in " + strconv.Itoa(used) + " of " + plural(int64(q.StreamShards), "partition")
	}
	return ""
}

func (q queue) usedShards() (n int) {
	for _, s := range q.Shards {
		if s.Position != client.NoOffset {
			n++
		}
	}
	return n
}

// Warnings returns the first few warnings of the shards. One problem often affects all of them.
func (q queue) Warnings() (warnings []string) {
	const limit = 3
	var repeated []string // these come last, so that they do not displace another problem
	seen := map[string]bool{}
	for _, s := range q.Shards {
		for _, w := range s.Warnings {
			text := "Partition " + strconv.Itoa(s.Shard) + ": " + w
			if seen[w] {
				repeated = append(repeated, text)
			} else {
				warnings = append(warnings, text)
			}
			seen[w] = true
		}
	}
	warnings = append(warnings, repeated...)
	if more := len(warnings) - limit; more > 0 {
		return append(warnings[:limit], "felixctl queue describe shows "+plural(int64(more), "more warning")+".")
	}
	return warnings
}

// Sample returns the current point of the chart.
func (q queue) Sample() map[string]int64 {
	t := q.Total()
	return map[string]int64{"lag": t.Lag, "in flight": int64(t.InFlight), "dead letters": int64(t.DeadLetters)}
}

type queueList struct {
	Queues     []queue
	Problems   []string // for the streams whose queues could not be read
	NextCursor string
}

func loadQueues(r *request) (_ any, err error) {
	var (
		streams apitypes.Page[apitypes.StreamQueues]
		list    queueList
	)
	if path := r.tenantPath("queue-groups"); r.isSorted() {
		restore := r.limitTimeTo(sortTimeout)
		streams.Items, err = getAll[apitypes.StreamQueues](r, path, "search", r.value("stream"))
		if err != nil && errors.Is(r.ctx.Err(), context.DeadlineExceeded) {
			list.Problems = []string{"Some queues could not be read in time, and are missing. Search for fewer topics."}
			err = nil
		}
		restore()
	} else {
		query := url.Values{"limit": {strconv.Itoa(queueStreamsPerPage)}, "search": {r.value("stream")}}
		err = r.getPage(path, query, &streams)
	}
	if err != nil {
		return nil, err
	}
	omitted := 0
	for _, s := range streams.Items {
		switch {
		case s.Error == "":
			list.Queues = append(list.Queues, queuesOf(s)...)
		case len(list.Problems) == maxQueueProblems:
			omitted++
		default:
			list.Problems = append(list.Problems, ids.StreamName(s.Namespace, s.Stream)+": "+s.Error)
		}
	}
	if omitted > 0 {
		list.Problems = append(list.Problems, "The queues of "+plural(int64(omitted), "more topic")+" could not be read.")
	}
	list.NextCursor = streams.NextCursor
	if r.isSorted() {
		list.Queues, list.NextCursor = largestFirst(r, list.Queues, func(q queue) int64 { return q.Total().Lag })
	}
	return list, nil
}

// getPage gets the page of a REST list that starts at the request's cursor, or the first page if that one is empty.
func (r *request) getPage(path string, query url.Values, out any) error {
	query.Set("cursor", r.value("cursor"))
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	var body json.RawMessage
	if err := r.get(path+"?"+query.Encode(), &body); err != nil {
		return err
	}
	var page apitypes.Page[json.RawMessage]
	if err := json.Unmarshal(body, &page); err != nil {
		return err
	}
	if len(page.Items) == 0 && page.NextCursor == "" && r.dropCursor() {
		return r.getPage(path, query, out)
	}
	return json.Unmarshal(body, out)
}

// getAll gets every item of a REST list. pairs holds the names and values of query parameters, which may be empty.
func getAll[T any](r *request, path string, pairs ...string) (items []T, _ error) {
	query := url.Values{"limit": {"10000"}}
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			query.Set(pair[0], pair[1])
		}
	}
	for {
		var page apitypes.Page[T]
		err := r.get(path+"?"+query.Encode(), &page)
		if items = append(items, page.Items...); err != nil || page.NextCursor == "" {
			return items, err
		}
		query.Set("cursor", page.NextCursor)
	}
}

func queuesOf(s apitypes.StreamQueues) (queues []queue) {
	shards := s.Groups
	slices.SortStableFunc(shards, func(a, b apitypes.QueueGroup) int { return strings.Compare(a.Group, b.Group) })
	for i, shard := range shards {
		if i == 0 || shards[i-1].Group != shard.Group {
			queues = append(queues, queue{Namespace: s.Namespace, Stream: s.Stream, Group: shard.Group, StreamShards: s.Shards})
		}
		last := &queues[len(queues)-1]
		last.Shards = append(last.Shards, shard)
	}
	return queues
}

func (r *request) queueStream() client.Stream {
	return client.Stream{Namespace: r.namespace(), Name: r.path("stream")}
}

func (r *request) queueObject() auth.Object {
	return auth.Object{Tenant: r.tenant(), Namespace: r.namespace(), Name: r.path("stream"), Leaf: r.path("group")}
}

func (r *request) queueLink() string {
	return link("queues", r.namespace(), r.path("stream"), r.path("group"))
}

func (r *request) queueCommand(name string) command {
	return felixctl("queue", name).arg(streamName(r)).arg(r.path("group"))
}

func (r *request) queue(a auth.QueueAction) (*client.Queue, error) {
	c, err := r.nativeForQueue(a)
	if err != nil {
		return nil, err
	}
	return c.Queue(r.queueStream(), r.path("group")), nil
}

// namedQueue returns the queue in the path, without its state.
func (r *request) namedQueue() queue {
	q := queue{Namespace: r.namespace(), Stream: r.path("stream"), Group: r.path("group")}
	q.MayManage = r.grants().CheckQueue(auth.ManageQueue, r.queueObject()) == nil
	q.MayConsume = r.grants().CheckQueue(auth.ConsumeQueue, r.queueObject()) == nil
	return q
}

func (r *request) describeQueue() (queue, error) {
	q := r.namedQueue()
	handle, err := r.queue(auth.WatchQueue)
	if err != nil {
		return q, err
	}
	var stream apitypes.Stream
	if err := r.get(r.namespacePath("streams", q.Stream)+"?visible=true", &stream); err != nil {
		return q, err
	}
	q.ReadOnly, q.StreamShards, q.TopicID = stream.Mirror != "", stream.Shards, stream.TopicID
	q.Shards, q.infos = make([]apitypes.QueueGroup, stream.Shards), make([]client.QueueInfo, stream.Shards)
	err = tryInParallel(stream.Shards, func(i int) error {
		info, err := handle.Describe(r.ctx, uint32(i))
		q.infos[i], q.Shards[i] = info, apitypes.QueueGroup{
			Shard: i, Position: info.Position, End: info.End, Lag: info.Lag, OldestUnixMs: info.OldestUnixMs,
			InFlight: int(info.InFlight), Ready: int(info.Ready), DeadLetters: int(info.DeadLetters),
			Waiting: int(info.Waiting), Removed: info.Removed, Warnings: info.Warnings,
			Blocked: int(info.Blocked), Blocker: apitypes.NewBlocker(info.Blocker, info.BehindBlocker),
		}
		return err
	})
	if err == nil && !slices.ContainsFunc(q.Shards, func(s apitypes.QueueGroup) bool { return s.Position >= 0 }) {
		err = notFound("Topic %s has no queue group %s. The first poll creates a group.", q.StreamName(), q.Group)
	}
	return q, err
}

func loadQueue(r *request) (any, error) {
	q, err := r.describeQueue()
	var s apitypes.QueueSettings
	if err == nil && r.get(r.queueSettingsPath(), &s) == nil {
		q.Settings = s.Rows()
	}
	if err == nil && q.MayManage && !r.isBackground() { // a refresh leaves the dialogs alone
		q.Deletion = previewQueueDeletion(r)
	}
	if err == nil {
		q.History = r.lagChart(q.Group, true, map[string]lagSeries{q.StreamName(): {"lag", q.usedShards()}})
	}
	return q, err
}

// queueOfForm is like queue, but fails if the form's offsets are those of an earlier topic with the same name.
func (r *request) queueOfForm(op auth.QueueAction) (*client.Queue, error) {
	q, err := r.queue(op)
	if err != nil || r.value(topicIDField) == "" {
		return q, err
	}
	var now apitypes.Stream
	if err := r.get(r.namespacePath("streams", r.path("stream"))+"?visible=true", &now); err != nil {
		return nil, err
	}
	if now.TopicID != "" && now.TopicID != r.value(topicIDField) {
		return nil, invalid("The topic was deleted and created again since this page was loaded. Check it again.")
	}
	return q, nil
}

func cancelJob(r *request) (outcome, error) {
	q, err := r.queueOfForm(auth.ConsumeQueue)
	if err != nil {
		return outcome{}, err
	}
	id := r.value("job")
	job, err := parseJob(id)
	if err != nil {
		return outcome{}, err
	}
	switch result, err := q.Cancel(r.ctx, job.Shard, job.Offset); {
	case err != nil:
		return outcome{}, err
	case result == client.JobRunning:
		return outcome{}, invalid("Job %s is running, so it was left alone.", id)
	case result == client.JobFinished:
		if info, _ := q.Job(r.ctx, job.Shard, job.Offset); info.State == client.StateDead {
			return outcome{}, invalid("Job %s is a dead letter, so it will not run. Discard or redrive it in that tab.", id)
		}
		return outcome{message: "Job " + id + " had already finished."}, nil
	}
	return outcome{message: "Cancelled job " + id + "."}, nil
}
