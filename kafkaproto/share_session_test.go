package kafkaproto

import (
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
)

// A closed session is no longer charged, so a client that kept opening and closing them could otherwise use any amount
// of memory.
func TestConnectionDoesNotRetainItsClosedShareSessions(t *testing.T) {
	memory := budget.New(1 << 20)
	sessions, c := newShareSessions(nil, memory), new(conn)
	open := func(member string) *shareSession {
		s := sessions.open(shareSessionKey{group: "workers", member: member}, c)
		testutil.Must(t, sessions.setPartitions(s, nil))
		return s
	}
	kept, closed := open("a"), open("b")
	sessions.close(closed)
	if _, found := sessions.byConn[c][kept]; !found || len(sessions.byConn[c]) != 1 || memory.Used() != shareSessionBytes {
		t.Errorf("the connection has %d sessions, with %d bytes; want only the open one", len(sessions.byConn[c]), memory.Used())
	}
	sessions.closeConn(c)
	if sessions.len() != 0 || len(sessions.byConn) != 0 || memory.Used() != 0 {
		t.Errorf("after the connection has closed, %d sessions and %d bytes remain", sessions.len(), memory.Used())
	}
}
