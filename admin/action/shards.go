package action

import (
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/queuetypes"
)

const (
	// inspectTimeout leaves time for the change itself within felixctl's default timeout.
	inspectTimeout = 4 * time.Second
	// countTime is the part of inspectTimeout in which leaders may read records to count them.
	countTime     = 2 * time.Second
	maxShardCalls = 32
)

// Shards reaches the leader of a shard for the destructive actions. It does not authorize.
type Shards interface {
	// Inspect changes nothing.
	Inspect(ctx context.Context, q ShardQuery) (ShardState, error)
	// Apply returns once the change is committed.
	Apply(ctx context.Context, change ShardChange) error
}

// Kinds of positions that the API does not accept.
const (
	positionSize  = "size"  // a shard has at most Value bytes after it
	positionLocal = "local" // the records before it are only in the object store
)

// ShardQuery asks what a shard has below a position.
type ShardQuery struct {
	Shard    ids.ShardID
	Position apitypes.Position
	// Queue names the only group to report, which need not exist. The shard then ends at its oldest open transaction.
	Queue string
	// The leader may read for CountTime. It counts the records if they have at most CountBytes, or the delayed jobs of
	// Queue. With neither of those fields, it counts the delayed jobs of a shard that has no queue.
	CountTime  time.Duration
	CountBytes int
}

// ShardState is the response to a ShardQuery.
type ShardState struct {
	Start, End ids.Offset
	// Requested is the offset of the position, and Offset is the closest one from Start to End.
	Requested, Offset ids.Offset
	Records           apitypes.RecordCount // below Offset
	Queues            []QueueState
	// Schedules counts those with a next tick. Only partition 0 has any, and a query for a queue omits them.
	Schedules int64
	// Delayed counts the jobs that are not due yet in a shard without a queue. It may have more unless AllSearched is set.
	Delayed     int64
	AllSearched bool
}

// QueueState describes what a queue has below ShardState.Offset.
type QueueState struct {
	Group string
	queuetypes.Tally
}

// ShardChange is one of the changes that a ShardChangeKind names.
type ShardChange struct {
	Kind   ShardChangeKind
	Shard  ids.ShardID
	Offset ids.Offset // for ShardTrim and QueueSeek
	Queue  string
	// User and ReadsKafkaGroup describe the caller of a QueueSeek; see queue.Queue.
	User            string
	ReadsKafkaGroup bool
}

// ShardChangeKind values appear in requests between nodes.
type ShardChangeKind uint8

// The kinds of ShardChange.
const (
	ShardTrim ShardChangeKind = iota + 1
	QueueSeek
	QueueRetire // deletes a queue, and keeps its workers from creating it again
	_           // reserved: 0.4.0 takes it for a deletion that leaves no marker
)

// inspect returns the result of each query. Its error is that of the first one that has failed.
func (x *Planner) inspect(queries []ShardQuery) ([]ShardState, error) {
	ctx, cancel := context.WithTimeout(x.Context, inspectTimeout)
	defer cancel()
	states, began := make([]ShardState, len(queries)), x.Now()
	_, err := x.eachShard(len(queries), func(i int) (_ ids.ShardID, err error) {
		q := queries[i]
		q.CountTime = max(q.CountTime-x.Now().Sub(began), 0)
		states[i], err = x.Shards.Inspect(ctx, q)
		return q.Shard, err
	})
	return states, err
}

// apply makes all changes, even if one of them fails.
func (x *Planner) apply(changes []ShardChange) error {
	ctx, cancel := x.WriteContext()
	defer cancel()
	done, err := x.eachShard(len(changes), func(i int) (ids.ShardID, error) {
		return changes[i].Shard, x.Shards.Apply(ctx, changes[i])
	})
	if err != nil {
		return unavailable("%v; the change is complete on %d of %d partitions", err, done, len(changes))
	}
	return nil
}

// eachShard calls f concurrently for each index below n. It counts the successes, and returns the first error.
func (x *Planner) eachShard(n int, f func(i int) (ids.ShardID, error)) (done int, first error) {
	shards, errs := make([]ids.ShardID, n), make([]error, n)
	var calls errgroup.Group
	calls.SetLimit(maxShardCalls)
	for i := range n {
		calls.Go(func() error {
			shards[i], errs[i] = f(i)
			return nil
		})
	}
	_ = calls.Wait() // the errors are in errs
	for i, err := range errs {
		if err == nil {
			done++
		} else if first == nil {
			name := x.Image.TopicByID(shards[i].Topic).FullName()
			if c := x.Image.CacheByID(shards[i].Topic); c != nil {
				name = "cache " + c.FullName()
			}
			first = unavailable("partition %d of %s is unavailable: %s", shards[i].Partition, name, errcode.ClientMessage(err))
		}
	}
	return done, first
}

// wholeTopic returns a query for everything in each shard of t.
func wholeTopic(t *metadata.Topic, template ShardQuery) []ShardQuery {
	queries := make([]ShardQuery, len(t.Partitions))
	for p := range queries {
		queries[p] = template
		queries[p].Shard, queries[p].Position = t.Shard(int32(p)), apitypes.Position{Kind: apitypes.PositionLatest}
	}
	return queries
}

// selectShards returns a query for each shard that s selects, in order.
func selectShards(t *metadata.Topic, s apitypes.Selection, template ShardQuery) ([]ShardQuery, error) {
	positions := map[int32]apitypes.Position{}
	switch {
	case s.Position == nil && (len(s.Offsets) == 0 || len(s.Partitions) > 0):
		return nil, badRequest("position or offsets is required, and partitions requires position")
	case s.Position != nil:
		if err := checkPosition(*s.Position); err != nil {
			return nil, err
		}
		for _, p := range s.Partitions {
			positions[p] = *s.Position
		}
		for p := 0; len(s.Partitions) == 0 && p < len(t.Partitions); p++ {
			positions[int32(p)] = *s.Position
		}
	}
	for p, offset := range s.Offsets {
		positions[p] = apitypes.Position{Kind: apitypes.PositionOffset, Value: offset}
		if err := checkPosition(positions[p]); err != nil {
			return nil, err
		}
	}
	var queries []ShardQuery
	for _, p := range slices.Sorted(maps.Keys(positions)) {
		if p < 0 || int(p) >= len(t.Partitions) {
			return nil, notFound("topic %s has no partition %d (partition count: %d)", t.FullName(), p, len(t.Partitions))
		}
		template.Shard, template.Position = t.Shard(p), positions[p]
		queries = append(queries, template)
	}
	return queries, nil
}

func checkPosition(p apitypes.Position) error {
	switch p.Kind {
	case apitypes.PositionEarliest, apitypes.PositionLatest:
		if p.Value != 0 {
			return badRequest("the position %s has no value", p.Kind)
		}
	case apitypes.PositionOffset, apitypes.PositionTime:
		if p.Value < 0 {
			return badRequest("the %s must not be negative", p.Kind)
		}
	case apitypes.PositionShift:
	default:
		return badRequest("the kind of a position must be earliest, latest, offset, time or shift")
	}
	return nil
}

// queueLoss adds up the queues of some shards of t. It reveals only whether a queue that the caller may not view has
// jobs.
func (x *Planner) queueLoss(t *metadata.Topic, states []ShardState) (jobs, deadLetters int64) {
	for _, s := range states {
		for _, q := range s.Queues {
			// An operator also reads about the queues of other tenants in the cluster's status.
			o := auth.Object{Tenant: t.Tenant, Namespace: t.Namespace, Name: t.Name, Leaf: q.Group}
			visible := x.Identity.Grants.CheckQueue(auth.ListQueue, o) == nil ||
				t.Tenant != x.Identity.Tenant && x.Identity.Grants.AllowedCluster(auth.NodeManage)
			if visible {
				jobs, deadLetters = queuetypes.AddJobs(jobs, q.Unfinished), deadLetters+q.DeadLetters
			} else if q.Unfinished > 0 {
				jobs = apitypes.AnyJobs
			}
		}
	}
	return jobs, deadLetters
}
