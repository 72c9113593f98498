package archive

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

const (
	// maxCutPause limits how long a cut delays the end of transactions, even if the node that takes it fails.
	maxCutPause = 5 * time.Second
	// cutWorkers is the number of logs that a cut queries concurrently.
	cutWorkers = 256
)

// cutStep is a request to the leader of a log. The response is an offset.
type cutStep string

const (
	cutEnd    cutStep = "end"    // returns the high watermark
	cutPause  cutStep = "pause"  // see txn.Coordinator.Pause
	cutResume cutStep = "resume" // see txn.Coordinator.Resume
)

type cutRequest struct {
	Log  ids.ShardID
	Step cutStep
}

var cutMethod = rpc.NewMethod[cutRequest, ids.Offset]("Backup.Cut", rpc.Bulk)

type logOffsets = map[backup.LogID]ids.Offset

// Cut implements backup.Source. While no transaction is decided or has markers in flight, each one has committed either
// in all of its logs or in none, so the logs need not be queried at the same moment.
func (s *Source) Cut(ctx context.Context) ([]byte, error) {
	// Rehearse first, so that an unavailable shard fails the attempt without pausing any transaction.
	if _, err := s.readEnds(ctx); err != nil {
		return nil, err
	}
	coordinators := func() []backup.LogID { return backupCatalog(s.Controller.Image()).Transactions }
	paused, cancel := context.WithTimeout(ctx, maxCutPause)
	defer cancel()
	var cut backup.Cut
	before, err := s.askLeaders(paused, coordinators(), cutPause)
	if err == nil {
		cut.Ends, err = s.readEnds(paused)
	}
	resuming, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxCutPause)
	defer cancel()
	after, resumeErr := s.askLeaders(resuming, coordinators(), cutResume)
	if err := cmp.Or(err, resumeErr); err != nil {
		return nil, err
	}
	// A pause ends early if it expires, the coordinator changes or another backup resumes it.
	if !maps.Equal(before, after) {
		return nil, errcode.New(errcode.LeadershipLost, "a transaction ended while the end offsets were read")
	}
	return backup.Seal(cut)
}

// readEnds returns the high watermarks of the logs that take part in transactions. The groups come first, so that their
// offsets are not ahead of the records. The coordinators come last, so that they know every open transaction.
func (s *Source) readEnds(ctx context.Context) (logOffsets, error) {
	ends := logOffsets{}
	for _, selectLogs := range []func(backup.Catalog) []backup.LogID{
		func(c backup.Catalog) []backup.LogID {
			return slices.DeleteFunc(c.State, func(id backup.LogID) bool { return id.Topic != metadata.GroupsTopicID })
		},
		func(c backup.Catalog) []backup.LogID { return c.Records },
		func(c backup.Catalog) []backup.LogID { return c.Transactions },
	} {
		if err := s.Controller.Sync(ctx); err != nil { // the previous logs may refer to new topics
			return nil, err
		}
		found, err := s.askLeaders(ctx, selectLogs(backupCatalog(s.Controller.Image())), cutEnd)
		if err != nil {
			return nil, err
		}
		maps.Copy(ends, found)
	}
	return ends, nil
}

// askLeaders runs a step on all logs, even if it fails on some. The result omits the logs of deleted topics.
func (s *Source) askLeaders(ctx context.Context, logs []backup.LogID, step cutStep) (logOffsets, error) {
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(cutWorkers)
	offsets := logOffsets{}
	for _, id := range logs {
		g.Go(func() error {
			offset, deleted, err := callLeader(ctx, s, cutMethod, id, cutRequest{id.ShardID, step})
			if err != nil || deleted {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			offsets[id] = offset
			return nil
		})
	}
	return offsets, g.Wait()
}

// runCutStep runs a step on a log that this node leads.
func (s *logServer) runCutStep(ctx context.Context, _ ids.NodeID, req cutRequest) (ids.Offset, error) {
	id, step := req.Log, req.Step
	switch isCoordinator := id.Topic == metadata.TransactionsTopicID; {
	case step == cutEnd:
		term, err := s.broker.Term(id)
		if err == nil {
			err = cmp.Or(s.awaitMarkers(ctx, id), term.Barrier(ctx))
		}
		if err != nil {
			return 0, err
		}
		return term.Bounds().HighWatermark, term.Ended()
	case step == cutPause && isCoordinator:
		return s.txns.Pause(ctx, id.Partition, maxCutPause)
	case step == cutResume && isCoordinator:
		return s.txns.Resume(id.Partition)
	default:
		return 0, errcode.Newf(errcode.InvalidRequest, "invalid step %.16q for log %s", step, id)
	}
}
