package raftstore

import (
	"strconv"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	writeTimeouts prometheus.Counter
}

// newMetrics registers the store's metrics. The gauges query raft at scrape time.
func newMetrics(reg prometheus.Registerer, r *raft.Raft) *metrics {
	f := promauto.With(reg)
	gauge := func(name, help string, value func() float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	gauge("felix_meta_raft_term", "Current term of the metadata log.",
		func() float64 { return float64(r.CurrentTerm()) })
	gauge("felix_meta_raft_is_leader", "1 if this node is the metadata log leader.", func() float64 {
		return boolToFloat(r.State() == raft.Leader)
	})
	gauge("felix_meta_raft_leader_known", "1 if this node knows the metadata log leader.", func() float64 {
		_, id := r.LeaderWithID()
		return boolToFloat(id != "")
	})
	gauge("felix_meta_raft_last_log_index", "Index of the last entry in this node's metadata log.",
		func() float64 { return float64(r.LastIndex()) })
	gauge("felix_meta_raft_last_applied_index", "Index of the last entry passed to this node's state machine.",
		func() float64 {
			return float64(r.AppliedIndex())
		})
	gauge("felix_meta_raft_snapshot_index", "Index of the last entry in this node's latest snapshot.", func() float64 {
		return float64(lastSnapshotIndex(r))
	})
	return &metrics{writeTimeouts: f.NewCounter(prometheus.CounterOpts{
		Name: "felix_meta_raft_write_timeouts_total",
		Help: "Metadata log writes whose outcome was still unknown after 30 seconds.",
	})}
}

// lastSnapshotIndex returns the index of the latest snapshot, which raft exposes only through Stats.
func lastSnapshotIndex(r *raft.Raft) uint64 {
	v, err := strconv.ParseUint(r.Stats()["last_snapshot_index"], 10, 64)
	if err != nil {
		return 0
	}
	return v
}

func boolToFloat(v bool) float64 {
	if v {
		return 1
	}
	return 0
}
