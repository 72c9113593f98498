package kafkaproto

import (
	"errors"
	"io"
	"slices"
	"syscall"

	"github.com/felixlog/felix/groups"
)

// maxStreamsMembers limits the members that a connection remembers. Kafka Streams has one on each. A member that is
// forgotten merely keeps its full session.
const maxStreamsMembers = 8

type streamsMember struct {
	group groups.Key
	id    string
}

// streamsMembers lists the members of Streams groups that have sent a heartbeat on a connection.
type streamsMembers []streamsMember

func (list *streamsMembers) add(m streamsMember) {
	const maxBytes = 1 << 10 // this memory is not charged to a budget
	if slices.Contains(*list, m) || len(m.group.Group)+len(m.id) > maxBytes {
		return
	}
	if len(*list) == maxStreamsMembers {
		*list = slices.Delete(*list, 0, 1)
	}
	*list = append(*list, m)
}

// isClientClose reports whether a read or write has failed because the client has closed or reset the connection.
func isClientClose(err error) bool {
	return errors.Is(err, errEndOfInput) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE)
}

// reportDisconnect tells the coordinator about the members whose process may have died. A connection that the server
// has closed says nothing about them. Only the reader may call it, after its last request.
func (c *conn) reportDisconnect() {
	if !c.closedByClient.Load() {
		return
	}
	for _, m := range c.streamsMembers {
		c.srv.opts.Groups.StreamsDisconnect(m.group, m.id, c.in.memory.Conn)
	}
}
