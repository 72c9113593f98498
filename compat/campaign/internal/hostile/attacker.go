package hostile

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"time"

	"github.com/felixlog/felix/compat/raw"
)

const (
	// stallTicks is the number of ticks for which a connection stays open after stalling mid-frame.
	stallTicks = 8
	// responseTimeout is how long an attacker waits for the server to respond or disconnect.
	responseTimeout = 50 * time.Millisecond
)

// role is the kind of attack that a connection performs.
type role int

// Each of the first three roles is assigned to about 10% of the connections. The rest send bad frames.
const (
	roleSlow     role = iota // sends valid requests at one byte per tick
	roleStalled              // stalls mid-frame
	roleHalfOpen             // sends a few bytes, resets the connection and reconnects
	roleFrames
)

// attacker is a hostile client with one connection. It reconnects whenever the server closes it.
type attacker struct {
	o      TrafficOptions
	c      *raw.Conn // nil between connections
	frames *frameGenerator
	random *rand.Rand
	report *trafficReport

	chosen         bool
	role           role
	unsent         []byte // rest of the current request, for roleSlow
	stallTicksLeft int    // for roleStalled
}

func (a *attacker) close() {
	if a.c != nil {
		_ = a.c.Close()
	}
	a.c = nil
}

func (a *attacker) act(deadline time.Time) (string, error) {
	if !a.chosen {
		a.chosen, a.role = true, min(role(a.random.IntN(10)), roleFrames)
	}
	if a.c == nil {
		c, err := raw.Dial(a.o.Addr)
		if err != nil {
			return "connect", err // the server must keep accepting connections
		}
		a.c = c
	}
	if limit := time.Now().Add(responseTimeout); limit.Before(deadline) {
		deadline = limit
	}
	switch a.role {
	case roleSlow:
		a.sendSlowly(deadline)
		return "slow byte", nil
	case roleStalled:
		a.stallMidFrame(deadline)
		return "stopped frame", nil
	case roleHalfOpen:
		a.reset(deadline)
		return "half-open", nil
	case roleFrames:
	}
	name, frame := a.frames.frame(a.random)
	a.sendFrame(frame, deadline)
	return name, nil
}

// sendFrame sends a frame and waits for a response. Silence means that the server expects more bytes, so the
// connection is closed.
func (a *attacker) sendFrame(frame []byte, deadline time.Time) {
	if a.write(frame, deadline) && !a.readResponse(deadline) {
		a.close()
	}
}

// write reports whether b was written before the deadline. If not, it closes the connection.
func (a *attacker) write(b []byte, deadline time.Time) bool {
	_ = a.c.SetWriteDeadline(deadline)
	_, err := a.c.Write(b)
	if err == nil {
		return true
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		a.report.Closed++ // the server closed the connection during the write
	}
	a.close()
	return false
}

// readResponse reports whether the server sent data or closed the connection before the deadline.
func (a *attacker) readResponse(deadline time.Time) bool {
	var buf [16 << 10]byte
	_ = a.c.SetReadDeadline(deadline)
	n, err := a.c.Read(buf[:])
	if n > 0 {
		a.report.Responses++
		return true
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	a.report.Closed++
	a.close()
	return true
}

// sendSlowly sends the next byte of an endless series of valid requests.
func (a *attacker) sendSlowly(deadline time.Time) {
	if len(a.unsent) == 0 {
		a.unsent, _ = a.c.Encode(metadataRequest(a.o.Topic))
	}
	next := a.unsent[:1]
	a.unsent = a.unsent[1:]
	if !a.write(next, deadline) {
		a.unsent = nil
	} else if len(a.unsent) == 0 {
		a.readResponse(deadline)
	}
}

// stallMidFrame sends a partial frame and then stays silent for stallTicks calls or until the server disconnects.
func (a *attacker) stallMidFrame(deadline time.Time) {
	if a.stallTicksLeft == 0 {
		a.stallTicksLeft = stallTicks
		a.write(a.frames.partialFrame(a.random), deadline)
		return
	}
	a.stallTicksLeft--
	if a.readResponse(deadline) || a.stallTicksLeft == 0 {
		a.stallTicksLeft = 0
		a.close()
	}
}

// reset sends a few random bytes and aborts the connection with a TCP RST.
func (a *attacker) reset(deadline time.Time) {
	var some [7]byte
	for i := range some {
		some[i] = byte(a.random.UintN(256))
	}
	if n := a.random.IntN(len(some) + 1); n > 0 && !a.write(some[:n], deadline) {
		return
	}
	if tcp, ok := a.c.Conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	a.close()
}
