package exhaustion

import (
	"errors"
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/harness"
)

func TestIdleConnectionsLeaveDescriptorsForStorage(t *testing.T) {
	const partitions = 300
	n := startNode(t, "", harness.Options{FelixMaxDescriptors: 1024})
	n.must(errors.Join(n.create("wide", partitions), n.produce("wide", 0)))
	var idle []net.Conn
	for listener, count := range map[string]int{"kafka": 900, "api": 100, "metrics": 100} {
		for range count {
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", n.ListenerAddr(listener))
			n.must(err)
			idle = append(idle, conn)
		}
	}
	for p := range int32(partitions) {
		n.must(n.produce("wide", p))
	}
	for _, conn := range idle {
		n.must(conn.Close())
	}
	n.restart() // with more partitions than cached files
	n.verify("wide")
}

func TestServiceResumesAfterDescriptorsReturn(t *testing.T) {
	n := startNode(t, "", harness.Options{})
	n.must(n.create("orders", 2, "segment.bytes", "1048576"))
	n.retry(func() error { return n.commit("orders", 1) })
	n.must(n.produce("orders", 0))

	var limit unix.Rlimit
	n.must(unix.Prlimit(n.PID(), unix.RLIMIT_NOFILE, nil, &limit))
	n.must(unix.Prlimit(n.PID(), unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}, nil))
	n.fill("orders", 1) // until the segment must roll
	if n.produce("orders", 1) == nil {
		t.Error("created a log without descriptors")
	}
	n.must(n.commit("orders", 2))
	n.must(unix.Prlimit(n.PID(), unix.RLIMIT_NOFILE, &limit, nil))

	for p := range int32(2) {
		n.retry(func() error { return n.produce("orders", p) })
	}
	n.verify("orders")
	n.verifyCommit("orders", 2)
}
