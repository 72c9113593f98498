package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/tier"
)

// An upload is a problem once it has been due for maxFailingUploadLag and fails, or for maxUploadLag in any case.
const (
	maxFailingUploadLag = time.Minute
	maxUploadLag        = 5 * time.Minute
)

// tierReports returns one report for each kind of problem in st, so their size does not depend on the number of shards.
// store is what the node has reported to the controller.
func tierReports(st tier.Status, store metadata.TierStore) []TierReport {
	s := tierSummary{uploads: map[ids.ShardID]tier.ShardStatus{}, counted: map[ids.ShardID]bool{}}
	for _, shard := range st.Shards {
		s.uploads[shard.Shard] = shard
	}
	if kind, cause := nodeProblem(st, store); kind != "" {
		s.add(kind, ids.ShardID{}, cause)
		// This explains all other failures. In the wrong store, even intact objects are missing.
		for _, p := range st.Problems {
			s.add(kind, p.Shard, cause)
		}
		for _, shard := range st.Shards {
			if shard.LagBytes > 0 {
				s.add(kind, shard.Shard, cause)
			}
		}
		return s.reports
	}

	// A shard counts only toward its first problem, so the order is that of urgency.
	for _, p := range st.Problems {
		if p.Kind == tier.NewerFormat {
			s.add(apitypes.TierNewerFormat, p.Shard, p.Message)
		}
	}
	for _, p := range st.Problems {
		if p.Kind == tier.Damage {
			s.add(apitypes.TierDamage, p.Shard, p.Message)
		}
	}
	for _, p := range st.Problems {
		if p.Op == tier.OpUpload && s.uploads[p.Shard].Lag >= maxFailingUploadLag {
			s.add(apitypes.TierUpload, p.Shard, p.Message)
		}
	}
	for _, shard := range st.Shards {
		if shard.Lag >= maxUploadLag {
			s.add(apitypes.TierUpload, shard.Shard, fmt.Sprintf("due for %s", shard.Lag.Round(time.Second)))
		}
	}
	for _, p := range st.Problems {
		switch {
		case p.Kind == tier.Damage, p.Op == tier.OpUpload:
		case p.Shard == ids.ShardID{}:
			s.add(apitypes.TierPurge, p.Shard, p.Message)
		default:
			s.add(apitypes.TierOperation, p.Shard, string(p.Op)+": "+p.Message)
		}
	}
	return s.reports
}

// nodeProblem returns the problem that keeps the node from using the store at all. The kind is empty if there is none.
func nodeProblem(st tier.Status, store metadata.TierStore) (_ apitypes.TierProblemKind, cause string) {
	for _, p := range st.Problems {
		if p.Op != tier.OpConnect {
			continue
		}
		if hasNoStore := store.ID == "" && store.Failure == ""; p.Kind == tier.Damage || hasNoStore {
			return apitypes.TierWrongStore, p.Message
		}
		return apitypes.TierUnreachable, p.Message
	}
	for _, p := range st.Problems {
		switch {
		case p.Op != tier.OpClaim:
		case p.Kind == tier.NewerFormat:
			return apitypes.TierNewerFormat, p.Message
		case p.Kind == tier.StuckClaim:
			return apitypes.TierStuckClaim, p.Message
		case p.Kind == tier.Copy:
			return apitypes.TierCopy, p.Message
		case p.Kind == tier.OutdatedStore:
			return apitypes.TierOutdatedStore, p.Message
		case p.Kind == tier.SplitStore:
			return apitypes.TierSplitStore, p.Message
		default:
			return apitypes.TierUnreachable, p.Message
		}
	}
	return "", ""
}

type tierSummary struct {
	uploads map[ids.ShardID]tier.ShardStatus
	counted map[ids.ShardID]bool
	reports []TierReport
}

// add records a problem of a shard, unless it has one already. A zero ID stands for the whole node.
func (s *tierSummary) add(kind apitypes.TierProblemKind, id ids.ShardID, cause string) {
	if s.counted[id] {
		return
	}
	i := slices.IndexFunc(s.reports, func(r TierReport) bool { return r.Kind == kind })
	if i < 0 {
		i, s.reports = len(s.reports), append(s.reports, TierReport{Kind: kind, Cause: cause})
	}
	if id == (ids.ShardID{}) {
		return
	}
	r := &s.reports[i]
	if r.Shards == 0 {
		r.Example = id
	}
	s.counted[id] = true
	r.Shards++
	r.WaitingBytes += s.uploads[id].LagBytes
}

// fullDiskRemedy returns the advice for a full disk. Lowering the retention of a tiered topic would delete its oldest
// records, which are not on the disk.
func fullDiskRemedy(st tier.Status, hasTieredTopics bool) string {
	const untiered = "enlarge it, delete a topic, lower a topic's retention.ms and any " +
		kafkaconfig.RetentionJobsBytes + ", or add two nodes"
	switch {
	case !hasTieredTopics:
		return untiered
	case slices.ContainsFunc(st.Problems, func(p tier.Problem) bool { return p.Op != tier.OpRead }):
		return "fix the problem of tiered storage first, which keeps records on disk; or enlarge the disk, delete a " +
			"topic, or lower an untiered topic's retention.ms"
	default:
		return "enlarge it, delete a topic, add two nodes, or lower an untiered topic's retention.ms or a tiered " +
			"one's local.retention.ms, which frees only what has been uploaded"
	}
}

func (n *Node) hasTieredTopics() bool {
	for t := range n.Controller.Image().EachTopic {
		if t.Tiered() {
			return true
		}
	}
	return false
}
