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
	return len(n.broker.Faults())
}

// serveHealth is like the readiness probe, but also fails if a shard has a fault or the disk is full. The listener is
// unauthenticated, so the response names no topics.
func (a *adminServer) serveHealth(w http.ResponseWriter, _ *http.Request) {
	if state := readiness(a.state.Load()); state != serving {
		writeText(w, http.StatusServiceUnavailable, state.String())
	} else if n := a.faults(); n > 0 {
		writeText(w, http.StatusServiceUnavailable, fmt.Sprintf("faulty shards: %d; see felixctl cluster status", n))
	} else if a.diskFull() {
		writeText(w, http.StatusServiceUnavailable, "disk is full")
	} else {
		writeText(w, http.StatusOK, "healthy")
	}
}
