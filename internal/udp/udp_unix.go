//go:build linux || darwin

package udp

import (
	"errors"
	"net"

	"golang.org/x/net/ipv4"
)

// Receive buffer sizes.
const (
	// readMessages is the number of messages read per system call. Each holds up to maxMessageBytes of coalesced
	// datagrams.
	readMessages    = 8
	maxMessageBytes = 1 << 16
	controlBytes    = 128 // control data per message: type of service, packet info and segment size
)

// packetConn is a UDP socket that splits coalesced messages back into datagrams.
type packetConn struct {
	*net.UDPConn
	batch *ipv4.PacketConn
	msgs  []ipv4.Message // result of the last socket read
	n     int            // number of valid entries in msgs
	index int            // index of the message being split
	off   int            // bytes of that message already returned
	size  int            // datagram size in that message; the last datagram may be shorter
}

// New enables UDP_GRO on socket, if the kernel supports it, and returns a connection for quic-go. Closing the
// connection closes socket. New fails if socket is already closed. A socket that is not the kernel's is returned as is.
func New(conn net.PacketConn) (net.PacketConn, error) {
	socket, ok := conn.(*net.UDPConn)
	if !ok {
		return conn, nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, err
	}
	if err := raw.Control(enableGRO); err != nil {
		return nil, err
	}
	c := &packetConn{UDPConn: socket, batch: ipv4.NewPacketConn(socket), msgs: make([]ipv4.Message, readMessages)}
	for i := range c.msgs {
		c.msgs[i].Buffers = [][]byte{make([]byte, maxMessageBytes)}
		c.msgs[i].OOB = make([]byte, controlBytes)
	}
	return c, nil
}

// ReadBatch fills ms with datagrams. It blocks only until the first one is available.
func (c *packetConn) ReadBatch(ms []ipv4.Message, _ int) (int, error) {
	for {
		filled := 0
		for filled < len(ms) && c.index < c.n {
			if c.next(&ms[filled]) {
				filled++
			}
		}
		if filled > 0 || len(ms) == 0 {
			return filled, nil
		}
		n, err := c.batch.ReadBatch(c.msgs, 0)
		if err != nil {
			return 0, err
		}
		if n <= 0 {
			return 0, errors.New("udp: read returned no messages")
		}
		c.n, c.index, c.off = n, 0, 0
	}
}

// next copies the next datagram into m. It returns false if it dropped the datagram as empty or oversized.
func (c *packetConn) next(m *ipv4.Message) bool {
	from := &c.msgs[c.index]
	if c.off == 0 {
		c.size = from.N
		if s := segmentSize(from.OOB[:from.NN]); s > 0 && s < from.N {
			c.size = s
		}
	}
	datagram := from.Buffers[0][c.off:min(c.off+c.size, from.N)]
	c.off += len(datagram)
	if c.off >= from.N {
		c.index, c.off = c.index+1, 0
	}
	if len(datagram) == 0 {
		return false
	}
	to := m.Buffers[0]
	if len(datagram) > len(to) {
		// Some clients send a large handshake datagram before they have seen the server's transport parameters.
		if datagram[0]&longHeaderBits != longHeaderBits {
			return false
		}
		to = make([]byte, len(datagram))
		m.Buffers[0] = to
	}
	m.N = copy(to, datagram)
	m.NN = copy(m.OOB, from.OOB[:from.NN])
	m.Flags, m.Addr = from.Flags, from.Addr
	return true
}

// longHeaderBits are set in the first byte of QUIC handshake packets (RFC 9000, section 17.2).
const longHeaderBits = 0xc0
