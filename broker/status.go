package broker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// Status reports the state of this node's replicas. It is safe for concurrent use.
type Status struct {
	manager  *replica.Manager
	registry *registry
	storage  *storage
	logger   *zap.Logger
	summary  atomic.Pointer[ReplicationSummary]
	opening  struct {
		opened, total atomic.Int64
		done          atomic.Bool
	}
}

// ReplicaStatus describes this node's replica of a shard.
type ReplicaStatus struct {
	Shard              ids.ShardID
	Epoch              ids.LeaderEpoch
	Leader             bool // the metadata names this node as the leader
	Serving            bool // this node leads the shard and serves clients
	End, HighWatermark ids.Offset
	SizeBytes          int64
	// Reason explains why a leader is not serving or a follower is not replicating. It is empty for a healthy replica.
	Reason      string
	Followers   []FollowerStatus // only on the leader
	MoveStalled bool             // only on the leader: a change of the replica set makes no progress
	// ChangingLeader is set if Reason is a brief, normal step of a change of leader.
	ChangingLeader bool
}

// FollowerStatus is a leader's view of a follower or learner.
type FollowerStatus struct {
	Broker ids.BrokerID
	Lag    int64  // records that the follower lacks; see replica.FollowerStatus
	Reason string // why the follower is not in sync, or empty
}

// Replicas returns the status of the shards that this node leads and of its other open replicas, sorted by shard.
func (st *Status) Replicas() []ReplicaStatus {
	replicas := map[ids.ShardID]ReplicaStatus{}
	for _, led := range st.manager.Status() {
		r := ReplicaStatus{
			Shard: led.Shard, Epoch: led.Epoch, Leader: true, Serving: led.Reason == "", Reason: string(led.Reason),
			End: led.End, HighWatermark: led.HighWatermark, MoveStalled: led.MoveStalled,
			ChangingLeader: led.ChangingLeader,
		}
		for _, f := range led.Followers {
			reason := string(cmp.Or(f.Restart, f.Reason))
			r.Followers = append(r.Followers, FollowerStatus{Broker: f.Broker, Lag: f.Lag, Reason: reason})
		}
		replicas[r.Shard] = r
	}
	for _, s := range st.registry.all() {
		if s.id.Kind != ids.RecordLog || !s.Durable() {
			continue
		}
		bounds := s.log.Bounds()
		r, led := replicas[s.id]
		if !led {
			r = ReplicaStatus{Shard: s.id, Epoch: s.replica.Epoch(), End: bounds.End, HighWatermark: s.log.Commit()}
		}
		r.SizeBytes = bounds.SizeBytes
		replicas[s.id] = r
	}
	return slices.SortedFunc(maps.Values(replicas), func(a, b ReplicaStatus) int { return a.Shard.Compare(b.Shard) })
}

// EachLogSize yields the size in bytes of each open record log.
func (st *Status) EachLogSize(yield func(ids.ShardID, int64) bool) {
	for _, s := range st.registry.all() {
		if s.id.Kind == ids.RecordLog && s.log != nil && !yield(s.id, s.log.Bounds().SizeBytes) {
			return
		}
	}
}

// OfflineBounds returns the bounds of this node's open record logs whose shards are offline in img.
func (st *Status) OfflineBounds(img *metadata.Image) map[ids.ShardID]log.Bounds {
	bounds := map[ids.ShardID]log.Bounds{}
	for _, s := range st.registry.all() {
		t := img.TopicByID(s.id.Topic)
		if s.id.Kind != ids.RecordLog || !s.Durable() || t == nil || int(s.id.Partition) >= len(t.Partitions) {
			continue
		}
		if img.Offline(t, &t.Partitions[s.id.Partition]) != metadata.Online {
			bounds[s.id] = s.log.Bounds()
		}
	}
	return bounds
}

// Diagnosis describes a log that has a fault.
type Diagnosis struct {
	Missing      bool       // it has lost all its files
	Unrepairable bool       // the other replicas have been unable to repair or replace it
	LastCopy     string     // if so, the log and any known offset, as TOPIC-ID/PARTITION[@OFFSET]
	SyncedEnd    ids.Offset // how far it went according to the journal
}

// Diagnose examines a log that has a fault. It may read the log's directory.
func (st *Status) Diagnose(f ShardFault) Diagnosis {
	opts := st.storage.LogOptions(f.Shard)
	offset, unrepairable := st.manager.Unrepairable(f.Shard)
	d := Diagnosis{
		Missing: f.Fault == FaultOffline && log.IsMissing(opts), Unrepairable: unrepairable,
		SyncedEnd: opts.Shared.Journal.Get(f.Shard).Mark,
	}
	if unrepairable {
		d.LastCopy = f.Shard.String()
		if offset != ids.NoOffset {
			d.LastCopy += fmt.Sprintf("@%d", offset)
		}
	}
	return d
}

// Opening reports whether Broker.Start is still opening the logs that it has found on disk, and how far it has come.
func (st *Status) Opening() (opened, total int64, opening bool) {
	return st.opening.opened.Load(), st.opening.total.Load(), !st.opening.done.Load()
}

// Unready describes the step that keeps a replica from being ready.
type Unready = replica.Unready

// ReasonOpening is the step of opening and recovering a log.
const ReasonOpening = replica.ReasonOpening

// Unready returns this node's replicas that are not ready; see replica.Manager.Unready.
func (st *Status) Unready() map[ids.ShardID]Unready { return st.manager.Unready() }

// ReplicationSummary aggregates the status of the shards that this node leads.
type ReplicationSummary struct {
	NotServing   int64 // shards that are fencing, are being handed over, or lack a majority or the lease
	Stuck        int64 // shards that were not serving in the previous summary either, and are not being handed over
	Halted       int64 // followers whose committed records differ from the leader's
	Rebuilding   int64 // followers that have lost records and are copying them
	StalledMoves int64 // changes of a replica set that make no progress
	MaxLag       int64 // records that the slowest follower lacks

	waiting         map[ids.ShardID]bool // the candidates for Stuck
	awaitingCatchUp int64                // shards with replica.Status.AwaitsCatchUp
	unready         int64                // replicas, including those that follow
}

// summaryInterval is long because each summary visits every shard.
const summaryInterval = 5 * time.Second

// Replication returns a summary that is a few seconds old. It does not block, even if the disk is hung.
func (st *Status) Replication() ReplicationSummary { return *st.summary.Load() }

// summarize updates the result of Replication.
func (st *Status) summarize() {
	sum, previous := ReplicationSummary{waiting: map[ids.ShardID]bool{}}, st.summary.Load()
	for _, led := range st.manager.Status() {
		if led.Reason != "" && led.Reason != replica.ReasonHandover {
			sum.waiting[led.Shard] = true
			if previous.waiting[led.Shard] {
				sum.Stuck++
			}
		}
		if led.Reason != "" {
			sum.NotServing++
		}
		if led.MoveStalled {
			sum.StalledMoves++
		}
		if led.AwaitsCatchUp {
			sum.awaitingCatchUp++
		}
		for _, f := range led.Followers {
			sum.MaxLag = max(sum.MaxLag, f.Lag)
			if f.Reason == replica.ReasonDiverged {
				sum.Halted++
			}
			if f.Reason == replica.ReasonRecovering {
				sum.Rebuilding++
			}
		}
	}
	sum.unready = int64(len(st.Unready()))
	st.summary.Store(&sum)
	if sum.awaitingCatchUp > 0 && previous.awaitingCatchUp == 0 {
		st.logger.Warn("writes wait for a replica to catch up; see felixctl cluster status",
			zap.Int64("shards", sum.awaitingCatchUp))
	}
	if sum.StalledMoves > 0 && previous.StalledMoves == 0 {
		st.logger.Warn("shard moves are stalled; see felixctl placement moves", zap.Int64("moves", sum.StalledMoves))
	}
}

func (st *Status) registerMetrics(reg prometheus.Registerer) {
	const prefix = "felix_broker_replication_"
	f, stats := promauto.With(reg), st.manager.Stats
	gauge := func(name, help string, value func() int64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help}, func() float64 { return float64(value()) })
	}
	counter := func(name, help string, value func() int64) {
		f.NewCounterFunc(prometheus.CounterOpts{Name: prefix + name + "_total", Help: help},
			func() float64 { return float64(value()) })
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "felix_broker_record_id_usage_ratio",
		Help: "Highest used part of a limit on record IDs, of a partition or of a user's memory. At 1, new IDs are rejected.",
	}, st.maxRecordIDUsage)
	gauge("lag_records", "Largest lag of any follower of the shards that this node leads.",
		func() int64 { return st.Replication().MaxLag })
	gauge("halted", "Followers that stopped because their committed records differ from this leader's.",
		func() int64 { return st.Replication().Halted })
	gauge("rebuilding", "Followers that have lost records and are copying them from this leader.",
		func() int64 { return st.Replication().Rebuilding })
	gauge("shards_not_serving", "Shards that this node leads but cannot serve.",
		func() int64 { return st.Replication().NotServing })
	gauge("replicas_not_ready", "Replicas on this node that are opening, loading or far behind.",
		func() int64 { return st.Replication().unready })
	gauge("stalled_moves", "Moves of the shards that this node leads that have made no progress for ten seconds.",
		func() int64 { return st.Replication().StalledMoves })
	gauge("failback_delay_seconds", "Time until leadership may return to this node after a stalled disk or network.",
		func() int64 { return int64(st.manager.FailbackDelay().Seconds()) })
	counter("terms", "Terms of replicated shards that this node started.", func() int64 { return stats().Terms })
	counter("handovers", "Leaderships that this node handed over.", func() int64 { return stats().Handovers })
	counter("copied_bytes", "Bytes that this node sent to the new replicas of moving shards and to replaced disks.",
		st.manager.CopiedBytes)
	counter("fetches", "Requests for records that this node lacked as a new leader.",
		func() int64 { return stats().Fetches })
	counter("truncations", "Times that a log was truncated to match its leader's.",
		func() int64 { return stats().Truncations })
	counter("resets", "Times that a log was emptied to be copied again.", func() int64 { return stats().Resets })
	for cause, value := range map[string]func() int64{
		"compaction": func() int64 { return stats().RestartsByCompaction },
		"retention":  func() int64 { return stats().RestartsByRetention },
		"divergence": func() int64 { return stats().RestartsByDivergence },
	} {
		f.NewCounterFunc(prometheus.CounterOpts{
			Name: prefix + "restarted_copies_total", ConstLabels: prometheus.Labels{"cause": cause},
			Help: "Copies of this node's logs that another replica had to discard and start over.",
		}, func() float64 { return float64(value()) })
	}
	counter("repairs", "Damaged segments that were repaired from other replicas.", func() int64 { return stats().Repairs })
	counter("conflicts", "Truncations rejected because they would have removed committed records.",
		func() int64 { return stats().Conflicts })
	counter("retransmissions", "Times that messages to a follower were sent again.",
		func() int64 { return stats().Retransmissions })
}
