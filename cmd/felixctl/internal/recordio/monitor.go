package recordio

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// FetchKey is the Kafka API key of Fetch.
const FetchKey = 1

// ConnMonitor uses client library hooks to observe the connection failures that the libraries retry silently. It is
// safe for concurrent use.
type ConnMonitor struct {
	app *cli.App

	mu        sync.Mutex
	reporting bool             // whether outages are tracked and printed
	down      map[string]error // latest connection error, by address
}

var _ kgo.HookBrokerConnect = (*ConnMonitor)(nil)

// NewConnMonitor returns a monitor that prints warnings through a. Reporting starts disabled.
func NewConnMonitor(a *cli.App) *ConnMonitor {
	return &ConnMonitor{app: a, down: map[string]error{}}
}

// SetReporting enables or disables outage warnings. No warning is printed after SetReporting(false) returns.
func (w *ConnMonitor) SetReporting(on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reporting = on
	clear(w.down)
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (w *ConnMonitor) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	w.OnConnect(net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port))), err)
}

// OnConnect records the result of a connection attempt. It warns once when a server becomes unreachable, once if it
// presents an unknown certificate, and once when it recovers.
func (w *ConnMonitor) OnConnect(addr string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	previous, was := w.down[addr]
	switch {
	case !w.reporting, errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrClientClosed),
		errors.Is(err, client.ErrClosed):
	case err == nil && was:
		delete(w.down, addr)
		w.app.Warnf("reconnected to the server at %s", addr)
	case cli.IsUnknownAuthority(err) && !cli.IsUnknownAuthority(previous):
		// A cluster can be between two certificates, so this is no reason to stop.
		w.down[addr] = err
		w.app.Warnf("the certificate of %s is now signed by an unknown authority: retrying; if the server was reset or "+
			"replaced, run the command again with its new CA", addr)
	case err != nil && !cli.IsUnknownAuthority(previous):
		w.down[addr] = err
		if !was {
			w.app.Warnf("the server at %s is unreachable (%v): retrying", addr, err)
		}
	}
}

// Unreachable returns the address and error of a server that is currently unreachable. err is nil if there is none.
func (w *ConnMonitor) Unreachable() (addr string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for addr, err := range w.down {
		return addr, err
	}
	return "", nil
}

// PollInterval returns how often to check for progress, so that several checks fit within timeout.
func PollInterval(timeout time.Duration) time.Duration {
	return max(min(MaxPollInterval, timeout/4), 10*time.Millisecond)
}

// MaxPollInterval is the longest a command waits between checks for an outage or a lack of progress.
const MaxPollInterval = 500 * time.Millisecond
