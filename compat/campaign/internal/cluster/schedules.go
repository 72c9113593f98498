package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/compat/harness"
)

const (
	schedulesPerTopic = 250
	// fixedSchedules of each topic are only set again. The others are replaced or deleted in turn.
	fixedSchedules = schedulesPerTopic / 2
	// changePause leaves over a minute between two changes of a name. A request that has timed out can still be applied
	// when its node resumes, and must not undo the next change.
	changePause = 500 * time.Millisecond
	// concurrentPuts is the number of requests that set one schedule again at the same time.
	concurrentPuts = 3

	tickHeader, nameHeader = "felix-tick", "felix-schedule"
	fenceHeader            = "fence"
)

var scheduleTopics = []string{"schedules-0", "schedules-1", "schedules-2", "schedules-3"}

// scheduleWorkload keeps 1,000 schedules on Quorum topics. It sets half of them again and again, and pauses and resumes
// those. It replaces and deletes the others, all through random nodes.
type scheduleWorkload struct {
	checker scheduleChecker

	counters
	d       *deployment
	api     harness.HTTPAPI
	clients loops
	// hasVersion4 is set once the cluster supports keys and pauses. During an upgrade, it does not at first.
	hasVersion4 atomic.Bool
}

// scheduleResponse is a schedule in a response of the HTTP API.
type scheduleResponse struct {
	Name, Key, Value string
	Paused           bool
	NextTick         time.Time `json:"next_tick"` // zero if the schedule is done
	Skipped          int64
}

func (w *scheduleWorkload) start(ctx context.Context, d *deployment) error {
	w.d, w.api = d, d.httpAPI()
	var creation errgroup.Group
	byTopic := make([][]*definition, len(scheduleTopics))
	for i, topic := range scheduleTopics {
		creation.Go(func() (err error) {
			byTopic[i], err = w.createSchedules(ctx, topic)
			return err
		})
	}
	if err := creation.Wait(); err != nil {
		return err
	}
	w.add("repeated PUTs", 0)
	w.add("changes", 0)
	for _, all := range byTopic {
		fixed, changing, n := all[:fixedSchedules], all[fixedSchedules:], 0
		w.clients.repeat(ctx, 250*time.Millisecond, func(ctx context.Context) { w.putAgain(ctx, fixed[rand.N(len(fixed))]) })
		toggled := 0
		w.clients.repeat(ctx, changePause, func(context.Context) {
			if !w.checkVersion4(ctx, fixed[0].topic) {
				return
			}
			if err := w.togglePause(ctx, fixed[toggled%len(fixed)]); err != nil && ctx.Err() == nil {
				w.checker.Failf("%v", err)
			}
			toggled++
		})
		// Stopping the loop does not interrupt a change, so each is acknowledged in the end.
		w.clients.repeat(ctx, changePause, func(context.Context) {
			i := n % len(changing)
			n++
			var err error
			if changing[i], err = w.change(ctx, changing[i]); err == nil {
				w.add("changes", 1)
			} else if ctx.Err() == nil {
				w.checker.Failf("%v", err)
			}
		})
	}
	return w.startReader(ctx)
}

func (w *scheduleWorkload) createSchedules(ctx context.Context, topic string) (all []*definition, _ error) {
	if err := w.d.create(ctx, "stream", topic, 3, 3, "Quorum"); err != nil {
		return nil, err
	}
	w.add("ticks of "+topic, 0)
	w.checkVersion4(ctx, topic)
	for range schedulesPerTopic {
		def := w.define(topic, "", randomTiming(time.Minute))
		if err := w.put(ctx, def); err != nil {
			return nil, err
		}
		all = append(all, def)
	}
	return all, nil
}

// checkVersion4 updates and returns hasVersion4. Only such a cluster looks for the schedule that a pause names.
func (w *scheduleWorkload) checkVersion4(ctx context.Context, topic string) bool {
	if !w.hasVersion4.Load() {
		err := w.call(ctx, "POST /topics/"+topic+"/schedules/missing/pause", nil, new(any))
		if err != nil && strings.Contains(err.Error(), "no such schedule") {
			w.hasVersion4.Store(true)
		}
	}
	return w.hasVersion4.Load()
}

// define returns a new definition. A third of them share a few keys, and the others have their names as keys.
func (w *scheduleWorkload) define(topic, name string, t timing) *definition {
	def := w.checker.define(topic, name, t)
	if w.hasVersion4.Load() && rand.N(3) == 0 {
		def.key = fmt.Sprint("customer-", rand.N(20))
	}
	return def
}

// togglePause pauses or resumes def. No tick may lie between the two fences.
func (w *scheduleWorkload) togglePause(ctx context.Context, def *definition) error {
	if def.paused = !def.paused; def.paused {
		if err := w.retry(ctx, "POST "+def.path()+"/pause", nil, new(any)); err != nil {
			return err
		}
		return w.writeFence(ctx, def, pauseFence)
	}
	if err := w.writeFence(ctx, def, resumeFence); err != nil {
		return err
	}
	return w.retry(ctx, "POST "+def.path()+"/resume", nil, new(any))
}

// randomTiming returns an interval, a cron expression, or a single time that is at most horizon away.
func randomTiming(horizon time.Duration) timing {
	everyMs := 1000 + rand.Int64N(9001)
	switch n := rand.N(10); {
	case n == 0:
		return timing{cron: true, everyMs: time.Minute.Milliseconds()}
	case n == 1:
		return timing{atMs: time.Now().Add(rand.N(horizon)).UnixMilli()}
	case n < 6:
		return timing{everyMs: everyMs}
	default:
		return timing{everyMs: everyMs, atMs: time.Now().UnixMilli()}
	}
}

// startReader follows the ticks. It compares them with the campaign's clock, which no fault changes.
func (w *scheduleWorkload) startReader(ctx context.Context) error {
	cl, err := w.d.dialKafka(kgo.ConsumeTopics(scheduleTopics...), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return err
	}
	w.clients.run(ctx, func(ctx context.Context) {
		defer cl.Close()
		for ctx.Err() == nil {
			for r := range cl.PollFetches(ctx).RecordsAll() {
				if record, err := parseScheduleRecord(r); err == nil && !record.isFence() {
					w.checker.received(record, time.Now())
					w.add("ticks of "+r.Topic, 1)
				}
			}
		}
	})
	return nil
}

func (def *definition) path() string { return "/topics/" + def.topic + "/schedules/" + def.name }

func (def *definition) body() []byte {
	fields := map[string]any{"value": strconv.Itoa(def.number)}
	if def.key != "" {
		fields["key"] = def.key
	}
	if def.cron {
		fields["cron"] = "* * * * *"
	} else if def.everyMs != 0 {
		fields["every_ms"] = def.everyMs
	}
	if def.atMs != 0 {
		fields["at"] = time.UnixMilli(def.atMs)
	}
	body, _ := json.Marshal(fields) // cannot fail for these types
	return body
}

// call makes one attempt of a request, and decodes its response.
func (w *scheduleWorkload) call(ctx context.Context, request string, body []byte, response any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	text, _, err := w.api.Do(ctx, request, nil, body)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, response)
}

// retry repeats a request until it succeeds.
func (w *scheduleWorkload) retry(ctx context.Context, request string, body []byte, response any) error {
	return await(ctx, request, func(ctx context.Context) error { return w.call(ctx, request, body, response) })
}

func (w *scheduleWorkload) put(ctx context.Context, def *definition) error {
	var response scheduleResponse
	err := w.retry(ctx, "PUT "+def.path(), def.body(), &response)
	if err == nil {
		w.checker.observe(def, response)
	}
	return err
}

// putAgain repeats the request that has created def, which must change nothing.
func (w *scheduleWorkload) putAgain(ctx context.Context, def *definition) {
	var wg sync.WaitGroup
	for range concurrentPuts {
		wg.Go(func() {
			var response scheduleResponse
			if w.call(ctx, "PUT "+def.path(), def.body(), &response) == nil {
				w.checker.observe(def, response)
				w.add("repeated PUTs", 1)
			}
		})
	}
	wg.Wait()
}

// change either replaces old, or deletes it and creates a schedule with a new name. It returns the successor.
func (w *scheduleWorkload) change(ctx context.Context, old *definition) (*definition, error) {
	// A deletion also removes the count of skipped times.
	var response scheduleResponse
	if err := w.retry(ctx, "GET "+old.path(), nil, &response); err != nil {
		return old, err
	}
	w.checker.observe(old, response)
	next := randomTiming(5 * time.Second)
	if rand.N(2) == 0 {
		def := w.define(old.topic, old.name, next)
		if err := w.put(ctx, def); err != nil {
			return old, err
		}
		return def, w.writeFence(ctx, old, endFence)
	}
	if err := w.retry(ctx, "DELETE "+old.path(), nil, new(any)); err != nil {
		return old, err
	}
	def := w.define(old.topic, "", next)
	return def, errors.Join(w.writeFence(ctx, old, endFence), w.put(ctx, def))
}

// writeFence marks a change of def in the partition of its key. That orders the change and the ticks without a clock.
func (w *scheduleWorkload) writeFence(ctx context.Context, def *definition, kind fenceKind) error {
	if kind == endFence {
		w.checker.end(def)
	}
	query := url.Values{
		"key": {cmp.Or(def.key, def.name)}, "header": {nameHeader + ":" + def.name, fenceHeader + ":" + string(kind)},
	}
	if w.checker.keepsPartition0(def) {
		query.Set("partition", "0")
	}
	return w.retry(ctx, "POST /topics/"+def.topic+"/records?"+query.Encode(), []byte(strconv.Itoa(def.number)), new(any))
}

func (w *scheduleWorkload) check() []string { return w.checker.Failures() }

func (w *scheduleWorkload) finish(ctx context.Context) (string, error) {
	w.clients.stop()
	for _, def := range w.checker.definitions {
		if def.paused {
			if err := w.togglePause(ctx, def); err != nil {
				return "", err
			}
		}
	}
	stopped, listed := time.Now(), map[string]scheduleResponse{}
	for _, topic := range scheduleTopics {
		err := await(ctx, "the due ticks of "+topic, func(ctx context.Context) error {
			all, err := w.listAfter(ctx, topic, stopped)
			maps.Copy(listed, all)
			return err
		})
		if err != nil {
			return "", err
		}
	}
	w.checker.compareList(listed)
	// The schedules keep running, so the topics are read after the list, and have every tick that it counts.
	var records []scheduleRecord
	err := await(ctx, "the ticks", func(ctx context.Context) error {
		records = nil
		return w.d.readTopics(ctx, scheduleTopics, func(r *kgo.Record) error {
			record, err := parseScheduleRecord(r)
			records = append(records, record)
			return err
		})
	})
	if err != nil {
		return "", err
	}
	return w.checker.compareLog(records).String(), nil
}

// listAfter returns a topic's schedules by name. It fails if one still has a tick that was due at the given time.
func (w *scheduleWorkload) listAfter(ctx context.Context, topic string, due time.Time) (map[string]scheduleResponse, error) {
	all := map[string]scheduleResponse{}
	for from := ""; ; {
		var page struct {
			Schedules []scheduleResponse
			Next      string
		}
		if err := w.call(ctx, "GET /topics/"+topic+"/schedules?from="+url.QueryEscape(from), nil, &page); err != nil {
			return nil, err
		}
		for _, s := range page.Schedules {
			if !s.NextTick.IsZero() && !s.NextTick.After(due) {
				return nil, fmt.Errorf("the tick is overdue: %+v", s)
			}
			all[s.Name] = s
		}
		if from = page.Next; from == "" {
			return all, nil
		}
	}
}

func parseScheduleRecord(r *kgo.Record) (scheduleRecord, error) {
	record := scheduleRecord{
		name: string(r.Key), key: string(r.Key), partition: r.Partition, offset: r.Offset, writtenMs: r.Timestamp.UnixMilli(),
	}
	var numberErr, dueErr error
	record.number, numberErr = strconv.Atoi(string(r.Value))
	for _, h := range r.Headers {
		switch h.Key {
		case tickHeader:
			record.dueMs, dueErr = strconv.ParseInt(string(h.Value), 10, 64)
		case nameHeader:
			record.name = string(h.Value)
		case fenceHeader:
			record.fence = fenceKind(h.Value)
		}
	}
	if err := errors.Join(numberErr, dueErr); err != nil {
		return record, permanentError{fmt.Errorf("unexpected record at offset %d of %s: %w", r.Offset, r.Topic, err)}
	}
	return record, nil
}
