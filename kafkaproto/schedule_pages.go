package kafkaproto

import (
	"context"
	"encoding/base64"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
)

const (
	// A page waits for its partition's replicas. One that lacks them must leave time for the request's other topics.
	schedulePageTimeout    = 2 * time.Second
	scheduleRequestTimeout = 10 * time.Second
	// schedulePageCopies is the memory for a page while its value is built, as a multiple of its size.
	schedulePageCopies = 3
)

var errTooManySchedulePages = errcode.Newf(errcode.InvalidRequest,
	"a request may ask for %d pages of schedules, with %d bytes in total", schedule.MaxPageQueries, schedule.MaxPageBytes)

// schedulePager serves metadata.ConfigSchedules within the limits of one DescribeConfigs request.
type schedulePager struct {
	queries, bytes int
	deadline       time.Time // set by the first query
}

// describe returns the pages that names selects. It fails unless this node leads partition 0 of t.
func (p *schedulePager) describe(
	c *call, t *metadata.Topic, names []string,
) (configs []kmsg.DescribeConfigsResponseResourceConfig, _ error) {
	wantsPauses := slices.Contains(names, metadata.ConfigSchedulePauses)
	for _, name := range names {
		text, isQuery := strings.CutPrefix(name, metadata.ConfigSchedules+".")
		// A response without a page and without an error tells the mirror that the topic cannot have schedules.
		if !isQuery || schedule.CheckAvailable(t) != nil {
			continue
		}
		// A page has the records that the schedules write.
		if !c.caller().Allowed(broker.StreamSubscribe, t.Namespace, t.Name) {
			return nil, errForbidden
		}
		query, err := schedule.ParsePageQuery(t.ID, text)
		if err != nil {
			return nil, err
		}
		query.Pauses = wantsPauses
		if err := p.admit(c, query); err != nil {
			return nil, err
		}
		page, err := p.read(c, query)
		if err != nil {
			return nil, errcode.Newf(errcode.CoordinatorNotAvailable, "partition 0 of %s is unavailable on this broker: %s",
				topicNameOf(t), errcode.ClientMessage(err))
		}
		for part := range slices.Chunk(page, maxPagePartBytes) {
			configs = append(configs, topicProperty(name, base64.StdEncoding.EncodeToString(part)))
		}
	}
	return configs, nil
}

// admit counts q against the request's limits, and reserves the memory for its page.
func (p *schedulePager) admit(c *call, q schedule.PageQuery) error {
	if p.queries == 0 {
		p.deadline = time.Now().Add(scheduleRequestTimeout)
	}
	p.queries, p.bytes = p.queries+1, p.bytes+q.MaxBytes
	switch {
	case p.queries > schedule.MaxPageQueries || p.bytes > schedule.MaxPageBytes:
		return errTooManySchedulePages
	case q.MaxBytes == 0:
		return nil // the page has only a few numbers
	}
	return c.reserve(schedulePageCopies * int64(q.MaxBytes+schedule.PageOverheadBytes))
}

func (p *schedulePager) read(c *call, q schedule.PageQuery) ([]byte, error) {
	queues := c.srv.opts.Queues
	if queues == nil || queues.Schedules() == nil {
		return nil, errcode.New(errcode.NotReady, "it serves no schedules")
	}
	ctx, cancel := context.WithTimeout(c.context(), min(schedulePageTimeout, time.Until(p.deadline)))
	defer cancel()
	return queues.Schedules().ReadPage(ctx, q)
}
