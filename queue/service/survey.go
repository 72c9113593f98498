package service

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
)

const (
	// maxPartitionCalls limits the concurrent calls to the leaders of other partitions.
	maxPartitionCalls = 16
	// partitionsTimeout limits how long an unresponsive leader delays a request for another partition.
	partitionsTimeout = 3 * time.Second
	surveyRetryPause  = 50 * time.Millisecond
)

var errOtherPartition = errcode.New(errcode.NotReady,
	"another partition is unavailable, so the queue cannot be found yet")

// Cluster reaches the queues of all partitions from any node, even one that is not a broker. The caller must authorize
// the request.
type Cluster struct{ queue.Remote }

// survey is the state of a queue on each partition of its topic. The partitions are not read at the same instant.
type survey struct {
	infos []Info
	errs  []error
	// firstAdded is the first partition that is newer than the queue, and subscribed the first that is newer than the
	// subscription of its share group. Each is math.MaxInt if it is unknown.
	firstAdded, subscribed int
	// backlog means that the queue has taken on the earlier records, which some partitions may not know yet.
	backlog bool
}

// eachPartition calls f concurrently for the first n partitions, and returns their errors. One error does not stop the
// other calls.
func eachPartition(ctx context.Context, n int, f func(ctx context.Context, partition int32) error) []error {
	ctx, cancel := context.WithTimeout(ctx, partitionsTimeout)
	defer cancel()
	errs := make([]error, n)
	var calls errgroup.Group
	calls.SetLimit(maxPartitionCalls)
	for p := range errs {
		calls.Go(func() error {
			errs[p] = f(ctx, int32(p))
			return nil
		})
	}
	_ = calls.Wait() // the errors are in errs
	return errs
}

// describe is like Describe, but fails with leader.ErrNone for every partition that is offline. The metadata keeps a
// leader that is down if no other replica can take over.
func (c Cluster) describe(ctx context.Context, shard ids.ShardID, name string) (Info, error) {
	image := c.Image()
	if t := image.TopicByID(shard.Topic); t != nil && int(shard.Partition) < len(t.Partitions) {
		// Another replica is about to replace a leader that is only unreachable.
		reason := image.Offline(t, &t.Partitions[shard.Partition])
		if reason != metadata.Online && reason != metadata.LeaderUnreachable {
			return Info{}, leader.ErrNone
		}
	}
	return c.Describe(ctx, shard, name)
}

func (c Cluster) survey(ctx context.Context, t *metadata.Topic, name string) survey {
	infos := make([]Info, len(t.Partitions))
	errs := eachPartition(ctx, len(infos), func(ctx context.Context, p int32) error {
		info, err := c.describe(ctx, t.Shard(p), name)
		if err == nil {
			infos[p] = info
		}
		return err
	})
	return newSurvey(infos, errs)
}

func newSurvey(infos []Info, errs []error) survey {
	s := survey{infos: infos, errs: errs, firstAdded: math.MaxInt, subscribed: math.MaxInt}
	for i := range infos {
		if info := &infos[i]; hasQueue(info) {
			s.firstAdded = min(s.firstAdded, info.Partitions)
			s.backlog = s.backlog || info.FromOldest && !info.Complete
		}
	}
	return s
}

// patientSurvey repeats a survey for a few seconds while it lacks a partition that the caller needs. A script uses a
// topic right after it has created it, when the leaders may not be serving yet.
func (c Cluster) patientSurvey(ctx context.Context, t *metadata.Topic, name string, lacks func(survey) bool) survey {
	for deadline := time.Now().Add(partitionsTimeout); ; {
		s := c.survey(ctx, t, name)
		if !lacks(s) || time.Now().After(deadline) || await.Sleep(ctx, surveyRetryPause) != nil {
			return s
		}
	}
}

func hasQueue(info *Info) bool { return info.Partitions > 0 }

// found reports whether a partition that has responded has the queue.
func (s survey) found() bool { return s.firstAdded < math.MaxInt }

func (s survey) err() error { return cmp.Or(s.errs...) }

func (s survey) hasMarker() bool {
	return slices.ContainsFunc(s.infos, func(info Info) bool { return info.Retired })
}

// empty reports whether no partition that has responded has a record.
func (s survey) empty() bool {
	for p := range s.infos {
		if s.errs[p] == nil && !s.infos[p].EmptyShard {
			return false
		}
	}
	return true
}

// changingLeader reports whether a partition has not responded, but soon should. One that is offline may stay
// so for days, and must not keep a new queue from starting on the others.
func (s survey) changingLeader(partition int) bool {
	return s.errs[partition] != nil && !errors.Is(s.errs[partition], leader.ErrNone)
}

// deletion returns the marker of a queue that is deleted, or else nil. It fails if that is not known yet.
func (s survey) deletion() (*queue.Deletion, error) {
	if s.found() { // it has been created again
		return nil, nil //nolint:nilnil // it is not deleted
	}
	for i := range s.infos {
		if s.infos[i].Retired {
			return &s.infos[i].Deletion, nil
		}
	}
	// Any other partition may have been added after the deletion, and then has no marker.
	if s.changingLeader(0) {
		return nil, errOtherPartition
	}
	return nil, nil //nolint:nilnil // likewise
}

// fromOldest reports whether a partition's records are all jobs, whatever the start rule of a share group. It fails if
// that depends on a partition that is unavailable, because a wrong guess would skip jobs or deliver old ones.
func (s survey) fromOldest(partition int32) (bool, error) {
	switch {
	case s.infos[partition].Retired:
		// The deleted queue has finished some of them.
		return false, nil
	case int(partition) >= min(s.firstAdded, s.subscribed), s.backlog:
		return true, nil
	}
	for p, err := range s.errs {
		// Only an earlier partition can tell that this one was added. Any may be the only one to know of a backlog.
		if p < int(partition) && err != nil || s.changingLeader(p) {
			return false, err
		}
	}
	return false, nil
}

// Exists returns nil if a partition of t has the queue. Otherwise the error has the kind GroupIDNotFound, unless a
// partition is unavailable.
func (c Cluster) Exists(ctx context.Context, t *metadata.Topic, name string) error {
	if info, err := c.describe(ctx, t.Shard(0), name); err == nil && hasQueue(&info) { // the usual case
		return nil
	}
	switch s := c.survey(ctx, t, name); {
	case s.found():
		return nil
	case s.hasMarker():
		return ErrDeleted
	case s.err() != nil:
		return errOtherPartition
	}
	return errNotFound
}

var errNotFound = errcode.New(errcode.GroupIDNotFound, errcode.ClientMessage(queue.ErrUnknownQueue))

// Names returns the queues that any partition of t has. The value is false for one that has only markers of its
// deletion. It fails if a partition stays unavailable for a few seconds.
func (c Cluster) Names(ctx context.Context, t *metadata.Topic) (map[string]bool, error) {
	groups := make([]map[string]Info, len(t.Partitions))
	errs := eachPartition(ctx, len(groups), func(ctx context.Context, p int32) (err error) {
		for {
			if groups[p], err = c.Groups(ctx, t.Shard(p)); err == nil || await.Sleep(ctx, surveyRetryPause) != nil {
				return err
			}
		}
	})
	names := map[string]bool{}
	for _, ofPartition := range groups {
		for name, info := range ofPartition {
			names[name] = names[name] || !info.Retired
		}
	}
	return names, cmp.Or(errs...)
}
