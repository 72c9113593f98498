package schedule

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	remoteTimeout = 10 * time.Second
	// surveyTimeout limits how long a list of all schedules waits to learn which topics it can skip.
	surveyTimeout = 2 * time.Second
)

// There is no such call for ReadPage. It would reveal every schedule's record to every broker, so a mirror asks the
// leader itself.
var applyPageMethod = rpc.NewMethod[PageUpdate, Checkpoint]("Schedules.ApplyPage", rpc.Control)

// These require metadata version 4, like the keys that make a tick leave partition 0.
var (
	openMethod   = rpc.NewMethod[ids.ShardID, Opened]("Schedules.Open", rpc.Forwarding)
	writeMethod  = rpc.NewMethod[Write, Written]("Schedules.Write", rpc.Forwarding)
	searchMethod = rpc.NewMethod[Search, Found]("Schedules.Search", rpc.Forwarding)
	locateMethod = rpc.NewMethod[Locate, Located]("Schedules.Locate", rpc.Forwarding)
	surveyMethod = rpc.NewMethod[[]ids.ShardID, []ids.ShardID]("Schedules.FindEmpty", rpc.Forwarding)
)

var errNotOwner = errcode.New(errcode.NotLeader, "the sender does not lead the topic's partition 0")

// Serve lets other nodes call Remote for the partitions that this node leads.
func (s *Service) Serve(e *rpc.Endpoint) (stop func()) {
	stops := []func(){
		applyPageMethod.Handle(e, func(ctx context.Context, _ ids.NodeID, u PageUpdate) (Checkpoint, error) {
			return s.ApplyPage(ctx, u)
		}),
		surveyMethod.Handle(e, func(ctx context.Context, _ ids.NodeID, shards []ids.ShardID) ([]ids.ShardID, error) {
			return s.findEmpty(ctx, shards), nil
		}),
		openMethod.Handle(e, forOwner(s, s.Open, func(shard ids.ShardID) ids.ShardID { return shard })),
		writeMethod.Handle(e, forOwner(s, s.Write, func(w Write) ids.ShardID { return w.Shard })),
		searchMethod.Handle(e, forOwner(s, s.Search, func(q Search) ids.ShardID { return q.Shard })),
		locateMethod.Handle(e, forOwner(s, s.Locate, func(q Locate) ids.ShardID { return q.Shard })),
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// forOwner returns a handler that serves only the node with the topic's schedules. These calls have no client's
// credential, so any broker could otherwise write to any topic.
func forOwner[Req, Resp any](
	s *Service, serve func(context.Context, Req) (Resp, error), shardOf func(Req) ids.ShardID,
) func(context.Context, ids.NodeID, Req) (Resp, error) {
	return func(ctx context.Context, from ids.NodeID, req Req) (none Resp, _ error) {
		image := s.opts.Image()
		t := image.TopicByID(shardOf(req).Topic)
		if t == nil {
			return none, errUnknownTopic
		}
		if node, ok := image.Node(t.Partitions[0].Leader); !ok || node.ID != from {
			return none, errNotOwner
		}
		return serve(ctx, req)
	}
}

// findEmpty returns those of shards whose topics certainly have no schedules.
func (s *Service) findEmpty(ctx context.Context, shards []ids.ShardID) (empty []ids.ShardID) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout/2)
	defer cancel()
	var mu sync.Mutex
	var checks sync.WaitGroup
	for _, shard := range shards[:min(len(shards), MaxListed)] {
		checks.Go(func() {
			t, err := s.topicByID(shard.Topic)
			if err != nil {
				return
			}
			if list, _, err := s.List(ctx, t, "", 1); err == nil && len(list) == 0 {
				mu.Lock()
				defer mu.Unlock()
				empty = append(empty, shard)
			}
		})
	}
	checks.Wait()
	return empty
}

// Remote reaches the leaders of a topic's partitions, which may include this node.
type Remote struct{ leader.Client }

func call[Req, Resp any](
	ctx context.Context, r Remote, m *rpc.Method[Req, Resp], shard ids.ShardID, req Req,
) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	defer cancel()
	resp, err := leader.Call(ctx, r.Client, m, shard, req)
	if errors.Is(err, rpc.ErrNoHandler) {
		err = errcode.New(errcode.NotLeader, "the partition's leader is restarting")
	}
	return resp, err
}

// ApplyPage is Service.ApplyPage on the leader of partition 0.
func (r Remote) ApplyPage(ctx context.Context, u PageUpdate) (Checkpoint, error) {
	return call(ctx, r, applyPageMethod, ids.ShardID{Topic: u.Topic}, u)
}

// Open implements Leaders.
func (r Remote) Open(ctx context.Context, shard ids.ShardID) (Opened, error) {
	return call(ctx, r, openMethod, shard, shard)
}

// Write implements Leaders.
func (r Remote) Write(ctx context.Context, w Write) (Written, error) {
	return call(ctx, r, writeMethod, w.Shard, w)
}

// Search implements Leaders.
func (r Remote) Search(ctx context.Context, q Search) (Found, error) {
	return call(ctx, r, searchMethod, q.Shard, q)
}

// Locate implements Leaders.
func (r Remote) Locate(ctx context.Context, q Locate) (Located, error) {
	return call(ctx, r, locateMethod, q.Shard, q)
}

// Topics returns a page of the tenant's topics that may have schedules and that visible accepts, sorted by their full
// names, from such a name on. next is where the following page starts, or empty.
//
// It omits a topic only if its leader has confirmed that it has none, so listing the others reports any outage.
func (r Remote) Topics(
	ctx context.Context, tenant, from string, visible func(*metadata.Topic) bool,
) (topics []*metadata.Topic, next string) {
	image, byName := r.Image(), map[string]*metadata.Topic{}
	var names []string
	image.TopicsOf(tenant, func(t *metadata.Topic) bool {
		if name := t.FullName(); name >= from && CheckAvailable(t) == nil && visible(t) {
			names, byName[name] = append(names, name), t
		}
		return true
	})
	slices.Sort(names)
	if len(names) > MaxListed {
		names, next = names[:MaxListed], names[MaxListed]
	}
	byLeader := map[ids.BrokerID][]ids.ShardID{}
	for _, name := range names {
		t := byName[name]
		topics, byLeader[t.Partitions[0].Leader] = append(topics, t), append(byLeader[t.Partitions[0].Leader], t.Shard(0))
	}
	if image.MetadataVersion() < metadata.MetadataV4 {
		return topics, next
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	results := make(chan []ids.ShardID, len(byLeader))
	var calls sync.WaitGroup
	defer calls.Wait()
	for to, shards := range byLeader {
		calls.Go(func() {
			empty, _ := leader.CallBroker(ctx, r.Client, surveyMethod, to, shards)
			results <- empty
		})
	}
	isEmpty := map[ids.TopicID]bool{}
	for range byLeader {
		for _, shard := range <-results {
			isEmpty[shard.Topic] = true
		}
	}
	return slices.DeleteFunc(topics, func(t *metadata.Topic) bool { return isEmpty[t.ID] }), next
}
