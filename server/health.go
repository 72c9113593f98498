package server

import (
	"fmt"
	"net/http"
)

// countFaults returns the number of this node's logs that have a storage fault.
func (n *Node) countFaults() int {
	if n.broker == nil {
		return 0
	}
	return len(n.broker.Faults().List())
}

// diskProblem describes a broker's stalled, full or slow disk and the remedy, or returns "".
func (n *Node) diskProblem() string {
	const remedy = "; check it, or move the node's shards away with felixctl node drain"
	switch {
	case n.broker.Health().DiskStalled():
		return "disk is not responding" + remedy
	case n.reserve.Full():
		return "disk is full; enlarge it, delete a topic, lower a retention limit, or add two nodes"
	case n.broker.Health().DiskSlow():
		return "disk is slow" + remedy
	default:
		return ""
	}
}

// replicationProblem describes what keeps this broker from serving or replicating, or returns "".
func (n *Node) replicationProblem() string {
	switch {
	case n.agent == nil:
		return n.disagreement()
	case n.diskProblem() != "":
		return n.diskProblem()
	case !n.agent.Valid():
		return "no lease; check the connection to the controllers"
	case n.broker.Status().Replication().Stuck > 0:
		return "a shard that this node leads is offline; see felixctl cluster status"
	case n.broker.Status().Replication().Halted > 0:
		return "a follower has diverged and is halted; see felixctl cluster status"
	case n.broker.Status().Replication().StalledMoves > 0:
		return "a shard move is stalled; see felixctl placement moves"
	default:
		return n.disagreement()
	}
}

// serveHealth is like the readiness probe, but also fails on storage and replication problems. The listener is
// unauthenticated, so the response names no topics.
func (a *adminServer) serveHealth(w http.ResponseWriter, _ *http.Request) {
	if state := readiness(a.state.Load()); state != serving {
		writeText(w, http.StatusServiceUnavailable, state.String())
	} else if n := a.faults(); n > 0 {
		writeText(w, http.StatusServiceUnavailable, fmt.Sprintf("faulty shards: %d; see felixctl cluster status", n))
	} else if a.diskFull() {
		writeText(w, http.StatusServiceUnavailable, "disk is full")
	} else if problem := a.problem(); problem != "" {
		writeText(w, http.StatusServiceUnavailable, problem)
	} else {
		writeText(w, http.StatusOK, "healthy")
	}
}
