package mirror

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

// The schedules of a topic are copied in pages of changes, independently of its records and of the snapshots. See
// docs/design/schedules.md.

const (
	// The topics whose schedules have changed share scheduleRequestBytes, up to schedulePagesPerRequest at a time.
	scheduleRequestBytes    = schedule.MaxPageBytes / 2
	schedulePagesPerRequest = 16
)

var (
	errSchedulesBehind = errors.New("they are still being copied")
	errSchedulesPaused = errors.New("the mirror is paused")
)

// sourceKind is the software of a source.
type sourceKind int

const (
	unknownSource sourceKind = iota
	felixSource
	foreignSource
)

// scheduleCopies is what a tracker knows about the schedules of its topics.
type scheduleCopies struct {
	turn   chan struct{} // a semaphore of 1, held during a copy; it guards the other fields
	source sourceKind    // it never changes, because the cluster ID does not
	topics map[ids.TopicID]*scheduleCopy
}

// forget must be called if another node may have applied pages. No copy may be running.
func (c *scheduleCopies) forget() {
	c.topics = nil
}

// schedulePresence is whether a topic has schedules.
type schedulePresence int

const (
	mayHaveSchedules schedulePresence = iota
	hasSchedules                      // on the source, or still in the copy
	hasNoSchedules                    // on either side
)

// scheduleCopy is the state of one topic's schedules. Only one goroutine at a time uses it.
type scheduleCopy struct {
	topic      *metadata.Topic
	checkpoint schedule.Checkpoint // only a hint, because the copy checks each page
	presence   schedulePresence
	completeAt time.Time // the copy has had all changes before this time; zero if that is unknown
	err        error     // why the latest attempt has not completed the copy
	failures   int       // consecutive attempts with an error
}

// runSchedules copies the schedules until ctx is done. control is nil if the source must not be contacted.
func (t *tracker) runSchedules(ctx context.Context, m *metadata.Mirror, control *client) {
	for ctx.Err() == nil {
		next := time.Now().Add(trackInterval)
		copying := slices.DeleteFunc(m.TopicsIn(t.opts.Controller.Image()), func(t *metadata.Topic) bool {
			return !t.Copying()
		})
		if len(copying) == 0 {
			next = time.Now() // a new mirror is about to create its topics
		}
		_ = t.copySchedules(ctx, m, control, copying) // the status shows the errors
		_ = await.Sleep(ctx, max(time.Until(next), minPause))
	}
}

// copySchedules applies the source's changes to the given topics of m. It fails unless each of them then has all
// changes from before the call, or the source cannot have schedules.
func (t *tracker) copySchedules(
	ctx context.Context, m *metadata.Mirror, control *client, topics []*metadata.Topic,
) (firstErr error) {
	all := &t.schedules
	select {
	case all.turn <- struct{}{}:
		defer func() { <-all.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if all.topics == nil {
		all.topics = map[ids.TopicID]*scheduleCopy{}
	}
	copies := make([]*scheduleCopy, len(topics))
	for i, topic := range topics {
		copies[i] = cmp.Or(all.topics[topic.ID], new(scheduleCopy))
		copies[i].topic, copies[i].err, all.topics[topic.ID] = topic, errSchedulesBehind, copies[i]
	}
	if err := t.readSchedules(ctx, control, copies); err != nil {
		for _, c := range copies {
			c.err = err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err() // the errors are not the source's
	}
	var lasting error
	for _, c := range copies {
		if c.err == nil {
			c.failures = 0
			continue
		}
		err := fmt.Errorf("the schedules of %s are not up to date: %w", c.topic.FullName(), c.err)
		firstErr = cmp.Or(firstErr, err)
		if c.failures++; c.failures == lastingFailures && control != nil {
			lasting = err
		}
	}
	if lasting != nil {
		t.logger.Warn("cannot complete the copy of schedules; will retry", zap.Error(lasting))
	}
	t.publishSchedules(m)
	return firstErr
}

// readSchedules sets the outcome of each copy, or returns an error that concerns all.
func (t *tracker) readSchedules(ctx context.Context, control *client, copies []*scheduleCopy) (err error) {
	all := &t.schedules
	switch {
	case len(copies) == 0 || all.source == foreignSource:
	case control == nil:
		return errSchedulesPaused
	case all.source == unknownSource:
		if all.source, err = identifySource(ctx, control, copies); err != nil {
			return err
		}
	}
	if len(copies) == 0 || all.source == foreignSource {
		for _, c := range copies {
			c.err = nil
		}
		return nil
	}
	byLeader, err := groupByLeader(ctx, control, copies)
	var leaders errgroup.Group
	leaders.SetLimit(maxConcurrentCalls)
	for leader, led := range byLeader {
		leaders.Go(func() error {
			t.copyFromLeader(ctx, control, leader, led)
			return nil
		})
	}
	return cmp.Or(err, leaders.Wait())
}

// identifySource asks for all configs of some topics, because another server may reject the names of Felix's.
func identifySource(ctx context.Context, control *client, copies []*scheduleCopy) (sourceKind, error) {
	ctx, cancel := control.clock.WithTimeout(ctx, requestTimeout/2)
	defer cancel()
	const maxTopics = 16
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, i := range rand.Perm(len(copies))[:min(len(copies), maxTopics)] {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: copies[i].topic.FullName(),
		})
	}
	resp, err := req.RequestWith(ctx, control)
	if err != nil {
		return unknownSource, explain("the source", err)
	}
	err = errNoResult
	for _, r := range resp.Resources {
		_, isFelix := parseQueues(r.Configs)
		switch err = sourceError(r.ErrorCode); {
		case err != nil:
		case isFelix:
			return felixSource, nil
		default:
			return foreignSource, nil
		}
	}
	return unknownSource, err
}

// groupByLeader returns copies by the source broker that leads partition 0, and sets the errors of the others.
func groupByLeader(ctx context.Context, control *client, copies []*scheduleCopy) (map[int32][]*scheduleCopy, error) {
	ctx, cancel := control.clock.WithTimeout(ctx, requestTimeout/2)
	defer cancel()
	var names []string
	for _, c := range copies {
		names = append(names, c.topic.FullName())
	}
	resp, err := control.metadata(ctx, names)
	if err != nil {
		return nil, err
	}
	table, byLeader := newLeaderTable(resp), map[int32][]*scheduleCopy{}
	// The order is random, so that no topic is always the one that exceeds a time limit.
	for _, i := range rand.Perm(len(copies)) {
		c, first := copies[i], topicPartition{topic: names[i]}
		if _, err := table.route(first, c.topic.Mirror.SourceID); err != nil {
			c.err = err
			continue
		}
		leader := table.partitions[first].Leader
		byLeader[leader] = append(byLeader[leader], c)
	}
	return byLeader, nil
}

// copyFromLeader asks a source broker which topics have changed, and then reads those round robin for maxPagingTime.
func (t *tracker) copyFromLeader(ctx context.Context, control *client, leader int32, copies []*scheduleCopy) {
	for chunk := range slices.Chunk(copies, schedule.MaxPageQueries) {
		t.copyPages(ctx, control, leader, chunk, 0)
	}
	done := func(c *scheduleCopy) bool { return !errors.Is(c.err, errSchedulesBehind) }
	copies = slices.DeleteFunc(copies, done)
	for started := time.Now(); len(copies) > 0 && time.Since(started) < maxPagingTime; {
		n := min(len(copies), schedulePagesPerRequest)
		chunk := copies[:n:n]
		t.copyPages(ctx, control, leader, chunk, scheduleRequestBytes/n)
		copies = append(copies[n:], slices.DeleteFunc(chunk, done)...)
	}
}

// copyPages reads and applies the next page of each copy, and sets its error.
func (t *tracker) copyPages(ctx context.Context, control *client, leader int32, copies []*scheduleCopy, maxBytes int) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	storesPauses := t.opts.Controller.Image().MetadataVersion() >= metadata.MetadataV4
	for _, c := range copies {
		query := schedule.PageQuery{Since: c.checkpoint, MaxBytes: maxBytes}
		names := []string{metadata.ConfigSchedules + "." + query.Text()}
		if storesPauses {
			names = append(names, metadata.ConfigSchedulePauses)
		}
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.topic.FullName(), ConfigNames: names,
		})
	}
	asked := t.opts.Now()
	limited, cancel := control.clock.WithTimeout(ctx, requestTimeout/2)
	resp, err := req.RequestWith(limited, retrier{control.Broker(int(leader)), control.source.connector})
	cancel()
	if err != nil {
		for _, c := range copies {
			c.err = explain("the source", err)
		}
		return
	}
	results := map[string]*kmsg.DescribeConfigsResponseResource{}
	for i := range resp.Resources {
		results[resp.Resources[i].ResourceName] = &resp.Resources[i]
	}
	var calls errgroup.Group
	calls.SetLimit(maxConcurrentCalls)
	for i, c := range copies {
		calls.Go(func() error {
			var page []byte
			if page, c.err = schedulePageIn(results[c.topic.FullName()], req.Resources[i].ConfigNames[0]); c.err == nil {
				c.err = t.applySchedulePage(ctx, c, page)
			}
			if c.err == nil {
				c.completeAt = asked
			}
			return nil
		})
	}
	_ = calls.Wait()
}

var errMalformedSchedules = errors.New("the source has sent a malformed page")

// schedulePageIn returns the page in the named config of r. It is empty if the source cannot have schedules.
func schedulePageIn(r *kmsg.DescribeConfigsResponseResource, name string) ([]byte, error) {
	switch {
	case r == nil:
		return nil, errNoResult
	case r.ErrorCode == kerr.CoordinatorNotAvailable.Code:
		return nil, errors.New("partition 0 is unavailable on the source")
	case r.ErrorCode != 0:
		return nil, sourceError(r.ErrorCode)
	}
	var text strings.Builder
	for _, config := range r.Configs {
		if config.Name == name && config.Value != nil {
			text.WriteString(*config.Value)
		}
	}
	page, err := base64.StdEncoding.DecodeString(text.String())
	if err != nil {
		return nil, errMalformedSchedules
	}
	return page, nil
}

// applySchedulePage takes a result of schedulePageIn. It returns nil if the copy is then complete.
func (t *tracker) applySchedulePage(ctx context.Context, c *scheduleCopy, encoded []byte) error {
	if len(encoded) == 0 {
		// A source never returns to an earlier metadata version, so this broker is outdated.
		if c.presence == hasSchedules {
			return errNoResult
		}
		return nil
	}
	page, err := schedule.DecodePage(encoded)
	if err != nil {
		return errMalformedSchedules
	}
	sourceHasNone := page.Next == schedule.Checkpoint{}
	switch {
	case page.Topic != c.topic.Mirror.SourceID:
		return errors.New("the topic was deleted and created again on the source")
	case !sourceHasNone:
		c.presence = hasSchedules // before the page applies, because a call that fails may have applied it
	case c.presence == hasNoSchedules:
		c.presence = hasNoSchedules
		return nil
	}
	checkpoint, err := t.opts.Schedules.ApplyPage(ctx, schedule.PageUpdate{Topic: c.topic.ID, Page: encoded})
	if err != nil {
		return fmt.Errorf("they cannot be stored here: %w", err)
	}
	// A copy forgets its checkpoint when it is loaded. It then ignores this page, and the next query starts anew.
	c.checkpoint = checkpoint
	if !page.Complete || checkpoint != page.Next {
		return errSchedulesBehind
	}
	if sourceHasNone {
		c.presence = hasNoSchedules
	}
	return nil
}
