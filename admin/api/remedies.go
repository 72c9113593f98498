package api

import (
	"slices"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// This file has the advice for unhealthy shards. Where records may survive anywhere, a remedy first names the step
// that keeps them. The tests of felixctl follow each remedy that changes data or membership.

const lastResort = "as a last resort, give up records with felixctl placement abandon"

// shardRemedy returns the advice for shard s, whose state is r, or "" if it is healthy.
func (h *healthView) shardRemedy(s shard, r *apitypes.Replication) string {
	if remedy := h.readinessRemedy(s, r); remedy != "" {
		return remedy
	}
	if h.awaitsCatchUp(s, r) {
		if slices.ContainsFunc(s.partition().Replicas, h.restartable) {
			return "writes wait for a replica to catch up; restart the unavailable node to resume them sooner"
		}
		return "writes wait for a replica to catch up; if that is slow, check its node's network and disk"
	}
	switch metadata.OfflineReason(r.Offline) {
	case metadata.Online:
	case metadata.DirectoryLost:
		return h.directoryRemedy(s)
	case metadata.LeaderDown:
		return "restart the leader with its data directory; " + lastResort
	case metadata.LeaderUnreachable:
		return "check the leader and its network; failover may have to wait for its lease to expire"
	case metadata.NoMajority:
		return "restart the unavailable nodes with their data directories; " + lastResort
	case notServing:
		return "if this persists, check the partition's storage faults and the leader's log"
	}
	switch {
	case slices.ContainsFunc(s.partition().Replicas, h.cutOff):
		return "check that the unavailable node is running and that its host name resolves; then check its network and MTU"
	case !r.UnderReplicated:
		return ""
	case slices.ContainsFunc(r.Details, func(d apitypes.ReplicaDetail) bool { return d.Problem == "disk_failing" }):
		return "the disk of the halted node is full or failing: see that node's problem and log; do not delete its files"
	case h.unrepairable[s.id()]:
		return "see the remedy for the partition's storage fault"
	case len(r.Halted) > 0:
		return "check the log and the disk of the halted node; do not delete its files, which may be the only good copy"
	}
	return h.replicaCountRemedy(s)
}

// restartable reports whether b is unavailable, but can return. A node that was removed cannot.
func (h *healthView) restartable(b ids.BrokerID) bool {
	n, _ := h.image.Node(b)
	return h.unavailable(b) && !n.Removed
}

// readinessRemedy returns the advice for a shard, whose state is r, that waits for a node that has returned, or "".
func (h *healthView) readinessRemedy(s shard, r *apitypes.Replication) string {
	reason := metadata.OfflineReason(r.Offline)
	for _, b := range s.partition().Replicas {
		name := nodeName(h.image, b)
		switch {
		case reason != metadata.Online && reason != notServing:
		case h.Opening(s.id(), b):
			return "wait until " + name + " has opened and recovered its log; if that is slow, check its disk"
		case h.Progress[health.Replica{Shard: s.id(), Broker: b}].Problem == "withdrawn":
			return name + " has returned, but counts toward commits only once the controllers have recorded that; " +
				"if this persists, check that a majority of them is running and reachable"
		}
	}
	return ""
}

// awaitsCatchUp reports whether shard s, whose state is r, commits nothing until a replica has copied its backlog.
func (h *healthView) awaitsCatchUp(s shard, r *apitypes.Replication) bool {
	p := s.partition()
	if reason := metadata.OfflineReason(r.Offline); reason != metadata.Online {
		return reason == notServing && h.Problems[health.Replica{Shard: s.id(), Broker: p.Leader}] == "catching_up"
	}
	// A majority is available, or the shard would be offline.
	absent := func(b ids.BrokerID) bool { return h.unavailable(b) || slices.Contains(p.Lagging(), b) }
	current := slices.DeleteFunc(slices.Clone(p.Replicas), absent)
	needsMajority := s.topic.ConsistencyOf(p) != metadata.ConsistencyLeader
	return needsMajority && len(r.Halted) == 0 && len(current) <= len(p.Replicas)/2
}

// replicaCountRemedy returns the advice for a shard that serves with too few replicas in sync.
func (h *healthView) replicaCountRemedy(s shard) string {
	const restart = "restart the unavailable node, or add a node and run felixctl node rm"
	p := s.partition()
	switch planned := p.Planned(); {
	case slices.ContainsFunc(planned, h.restartable):
		return restart
	case len(learners(p)) > 0 && h.image.MoveControl().CopiesPaused:
		return "copying is paused; run felixctl placement resume"
	case len(planned) >= s.desiredReplicas() && !slices.ContainsFunc(planned, h.unavailable):
		return "wait for the replicas to catch up"
	}
	// The shard needs more replicas than it has been assigned, or one of them is on a node that was removed.
	var usable int
	var down []ids.BrokerID
	for _, n := range h.image.Nodes() {
		switch {
		case n.Removed || !h.image.CanHost(n, s.topic.ID):
		case h.unavailable(n.Broker):
			down = append(down, n.Broker)
		case n.Eligible() || p.HasCopy(n.Broker):
			usable++
		}
	}
	switch {
	case usable < s.desiredReplicas() && len(down) > 0:
		return "restart " + strings.Join(nodeNames(h.image, down), " or ") + ", or add a node"
	case usable < s.desiredReplicas():
		return "add a node"
	case h.image.PlacementPaused():
		return "placement is paused; run felixctl placement resume"
	default:
		return "wait for the new replicas; felixctl placement plan shows those that lack disk space"
	}
}

// directoryRemedy returns the advice for a shard that awaits a directory.
func (h *healthView) directoryRemedy(s shard) string {
	p := s.partition()
	var complete, older []string
	for _, r := range p.Replaced() {
		if slices.Contains(p.AwaitedBrokers(), r.Broker) {
			complete = append(complete, h.formerCopy(s, r.Broker))
		} else {
			older = append(older, h.formerCopy(s, r.Broker))
		}
	}
	slices.Sort(complete)
	slices.Sort(older)
	remedy := lastResort
	if len(older) > 0 {
		// Such a directory cannot bring the shard back by itself, but abandon continues from the furthest log.
		remedy = "put back " + strings.Join(older, " and ") + " if you can, and then give up any other records with " +
			"felixctl placement abandon, which is needed even if nothing is lost"
	}
	if len(complete) == 0 {
		return remedy
	}
	if len(older) > 0 {
		remedy = "if that is impossible, " + remedy
	}
	return "put back " + strings.Join(complete, " and ") + ", restarting one node at a time until the partition is " +
		"online; " + remedy
}

// formerCopy describes where the records of broker b's replaced replica may still be.
func (h *healthView) formerCopy(s shard, b ids.BrokerID) string {
	switch name := nodeName(h.image, b); {
	case h.missing[health.Replica{Shard: s.id(), Broker: b}]:
		return "the missing files in the shards directory of " + name
	case s.partition().RemembersDirectory(b):
		return "the previous data directory of " + name
	default: // the metadata no longer tells which was lost
		return "the previous data or shards directory of " + name
	}
}

// laterEpochRemedy returns the advice for a replica whose log has a later leader epoch than the metadata.
func laterEpochRemedy(m *metadata.Image) string {
	const cause = "its files are intact, but the metadata has gone back; "
	if !slices.ContainsFunc(m.Nodes(), func(n metadata.Node) bool { return n.PeerAddr != "" }) {
		return cause + "stop the node, and put its newer raft directory back or run felix log repair"
	}
	return cause + "the partition continues from this log as soon as the node reaches the controllers"
}

// faultRemedy returns the advice for the storage fault f of a replica of s.
func (h *healthView) faultRemedy(s shard, f health.ReplicaReport) string {
	p := s.partition()
	switch {
	case f.Problem == "newer_format":
		return "its files are intact, but the node needs a newer release to read them"
	case f.Problem == "later_epoch":
		return laterEpochRemedy(h.image)
	case f.Problem == "read_only":
		return "check the disk and restart the node"
	case len(p.Replicas) == 1 && len(learners(p)) == 0 && !s.topic.AwaitsDirectory(p):
		return "fix any I/O error in the node's log, or stop the node and put the original files back; as a last resort, " +
			"stop it and give up the damaged records with felix log repair"
	case f.Missing && s.topic.AwaitsDirectory(p):
		return "the files are missing; see the remedy for the offline partition"
	case f.Missing || !f.Unrepairable || slices.ContainsFunc(slices.Concat(p.Replicas, learners(p)), h.unavailable):
		return "the node repairs it from the other replicas; start any that is down, and fix any I/O error in the node's log"
	}
	var copies []string
	for _, r := range p.Replaced() {
		if r.Broker != f.Broker {
			copies = append(copies, h.formerCopy(s, r.Broker))
		}
	}
	if len(copies) == 0 {
		copies = []string{"the original files if you have them"}
	}
	flag := "--last-copy"
	if f.LastCopy != "" {
		flag += "=" + f.LastCopy
	}
	return "no replica has a good copy; put back " + strings.Join(copies, " or ") + "; as a last resort, stop the node " +
		"and give up the damaged records with felix log repair " + flag + " DATA-DIR"
}
