package brokers

import (
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// maxLagSeries limits the pairs of a group and a topic whose history a broker keeps. Each takes about 1.5 KiB.
const maxLagSeries = 1000

// lagRequest asks for the points up to the slot Last. A slot is a number of console.LagInterval since 1970.
type lagRequest struct {
	Group  string
	Topics []ids.TopicID
	Queues bool
	Last   int64
}

type topicLag struct {
	Topic  ids.TopicID
	Points []console.LagPoint
}

type lagResponse struct{ Series []topicLag }

var lagMethod = rpc.NewMethod[lagRequest, lagResponse]("Console.Lag", rpc.Control)

func slotAt(t time.Time) int64 { return t.UnixNano() / int64(console.LagInterval) }

// LagSource calls visit with the lag of each group on each topic. A queue is visited once for each shard.
type LagSource = func(visit func(topic ids.TopicID, group string, records int64))

// LagRecorder keeps the recent lag of the groups that a broker coordinates and of the queues on the shards that it
// leads. If there are too many, it keeps those with the most lag. It is safe for concurrent use.
type LagRecorder struct {
	Groups, Queues LagSource        // Groups is nil without a Kafka listener
	Now            func() time.Time // the cluster's time

	mu     sync.Mutex
	series map[seriesKey]*series
}

// seriesKey has a fixed size, unlike the name of a group. A topic's ID also identifies its tenant.
type seriesKey struct {
	topic   ids.TopicID
	group   [sha256.Size]byte
	isQueue bool
}

// series is a ring of points by slot.
type series struct {
	last   int64
	points [console.LagPoints]console.LagPoint
}

func (s *series) at(slot int64) *console.LagPoint { return &s.points[slot%int64(len(s.points))] }

// Run records a point in the middle of each slot until ctx is done. The brokers' points can thus be added up.
func (r *LagRecorder) Run(ctx context.Context) {
	for {
		sinceMiddle := (time.Duration(r.Now().UnixNano()) + console.LagInterval/2) % console.LagInterval
		if await.Sleep(ctx, console.LagInterval-sinceMiddle) != nil {
			return
		}
		r.record(slotAt(r.Now()))
	}
}

func (r *LagRecorder) record(slot int64) {
	current := map[seriesKey]console.LagPoint{}
	for isQueue, source := range map[bool]LagSource{false: r.Groups, true: r.Queues} {
		if source == nil {
			continue
		}
		source(func(topic ids.TopicID, group string, records int64) {
			key := seriesKey{topic, sha256.Sum256([]byte(group)), isQueue}
			current[key] = console.LagPoint{Records: current[key].Records + records, Parts: current[key].Parts + 1}
		})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// A series without a current point stays too, because its group may have moved to another broker.
	maps.DeleteFunc(r.series, func(_ seriesKey, s *series) bool { return slot-s.last >= int64(console.LagPoints) })
	keys := slices.Collect(maps.Keys(r.series))
	for key := range current {
		if r.series[key] == nil {
			keys = append(keys, key)
		}
	}
	if len(keys) > maxLagSeries {
		// The sort is stable, so a series that has a history wins a tie.
		slices.SortStableFunc(keys, func(a, b seriesKey) int { return cmp.Compare(current[b].Records, current[a].Records) })
		keys = keys[:maxLagSeries]
	}
	kept := make(map[seriesKey]*series, len(keys))
	for _, key := range keys {
		s := r.series[key]
		if s == nil {
			s = &series{last: slot}
		}
		if kept[key] = s; current[key].Parts > 0 && slot >= s.last {
			for ; s.last < slot; s.last++ {
				*s.at(s.last + 1) = console.LagPoint{}
			}
			*s.at(slot) = current[key]
		}
	}
	r.series = kept
}

// deletedPoint replaces the points of a deleted group. Its Parts also cancel those of the brokers that had the group
// earlier, and that do not learn of the deletion.
var deletedPoint = console.LagPoint{Parts: -1 << 20}

// ForgetGroup removes a group's history on a topic from the charts, so that a new group of that name starts without it.
// It does not block.
func (r *LagRecorder) ForgetGroup(topic ids.TopicID, group string) {
	r.forget(seriesKey{topic, sha256.Sum256([]byte(group)), false})
}

// ForgetQueue is like ForgetGroup for a queue.
func (r *LagRecorder) ForgetQueue(topic ids.TopicID, group string) {
	r.forget(seriesKey{topic, sha256.Sum256([]byte(group)), true})
}

func (r *LagRecorder) forget(key seriesKey) {
	slot := slotAt(r.Now())
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.series == nil {
		r.series = map[seriesKey]*series{}
	}
	if r.series[key] == nil && len(r.series) >= maxLagSeries {
		return
	}
	s := &series{last: slot}
	for i := range s.points {
		s.points[i] = deletedPoint
	}
	r.series[key] = s
}

// Serve lets the console of every node read the history.
func (r *LagRecorder) Serve(e *rpc.Endpoint) (stop func()) {
	return lagMethod.Handle(e, func(_ context.Context, _ ids.NodeID, req lagRequest) (lagResponse, error) {
		return lagResponse{r.read(req)}, nil
	})
}

func (r *LagRecorder) read(req lagRequest) (found []topicLag) {
	group := sha256.Sum256([]byte(req.Group))
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, topic := range req.Topics {
		s := r.series[seriesKey{topic, group, req.Queues}]
		if s == nil || len(found) == maxLagSeries {
			continue
		}
		points := make([]console.LagPoint, console.LagPoints)
		for i := range points {
			if slot := req.Last - int64(len(points)-1-i); slot >= 0 && slot <= s.last && slot > s.last-int64(len(points)) {
				points[i] = *s.at(slot)
			}
		}
		found = append(found, topicLag{topic, points})
	}
	return found
}

// LagHistory implements console.Options.LagHistory. It omits the brokers that do not respond within a second.
func (c *Client) LagHistory(ctx context.Context, q console.LagQuery) console.LagHistory {
	now, names := c.Now(), map[ids.TopicID]string{}
	for _, name := range q.Topics {
		namespace, stream := ids.ParseStreamName(name)
		if t := c.Image().Topic(q.Tenant, namespace, stream); t != nil {
			names[t.ID] = name
		}
	}
	sampled := now.Add(-console.LagInterval / 2) // the latest point is that of this time's slot
	req := lagRequest{Group: q.Group, Topics: slices.Collect(maps.Keys(names)), Queues: q.Queues, Last: slotAt(sampled)}
	h := console.LagHistory{
		Topics: map[string][]console.LagPoint{}, Age: time.Duration(sampled.UnixNano()) % console.LagInterval,
	}
	for _, response := range collect(ctx, c.RPC, lagMethod, c.Targets(), req) {
		for _, t := range response.Series {
			sums := h.Topics[names[t.Topic]]
			if sums == nil {
				sums = make([]console.LagPoint, console.LagPoints)
			}
			for i, p := range t.Points[:min(len(t.Points), len(sums))] {
				sums[i] = console.LagPoint{Records: sums[i].Records + p.Records, Parts: sums[i].Parts + p.Parts}
			}
			h.Topics[names[t.Topic]] = sums
		}
	}
	return h
}
