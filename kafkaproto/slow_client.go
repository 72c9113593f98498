package kafkaproto

import (
	"errors"
	"net"
	"os"
	"time"

	"github.com/felixlog/felix/internal/stall"
)

// errSlowReader closes a connection whose client does not read its responses.
var errSlowReader = errors.New("client is reading responses too slowly")

// minResponseRate is the bytes per second that a client must read while response memory is low.
const minResponseRate = 16 << 10

// writeUnlessStalled calls write under a short write deadline on nc, repeating after each timeout, and returns the
// total bytes written. write receives the total so far. The result is errSlowReader if the client reads nothing for
// the idle timeout, or reads slower than minResponseRate while response memory is low.
func (c *conn) writeUnlessStalled(nc net.Conn, write func(written int64) (int64, error)) (total int64, err error) {
	// An expired deadline would fail later non-blocking writes.
	defer func() { _ = nc.SetWriteDeadline(time.Time{}) }()
	window := c.srv.opts.stallWindow
	slowPolicy := stall.Policy{Window: window, MinBytes: int64(window.Seconds() * minResponseRate)}
	idlePolicy := stall.Policy{Window: c.srv.opts.idleTimeout, MinBytes: 1}
	var slow, idle stall.Detector
	for {
		now := time.Now()
		if idle.Stalled(idlePolicy, now, total) || slow.Stalled(slowPolicy, now, total) && c.responseMemoryLow() {
			return total, errSlowReader
		}
		if err := nc.SetWriteDeadline(now.Add(slowPolicy.PollInterval())); err != nil {
			return total, err
		}
		n, err := write(total)
		total += n
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return total, err
		}
	}
}
