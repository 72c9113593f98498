package ctl

import (
	"context"
	"errors"
	"maps"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
)

// @ is the Kafka API key of Fetch.
const fetchKey = 1

// @ uses client library hooks to observe two events that the libraries otherwise hide: connection failures that they
// retry, and empty fetch responses. It is safe for concurrent use.
type connMonitor struct {
	app *app

	mu        sync.Mutex
	reporting bool             // whether outages are tracked and printed
	down      map[string]error // latest connection error, by address
	fetches   map[int32]int    // number of fetch responses, by broker ID
}

var (
	_ kgo.HookBrokerConnect = (*connMonitor)(nil)
	_ kgo.HookBrokerRead    = (*connMonitor)(nil)
)

func newConnMonitor(a *app) *connMonitor {
	return &connMonitor{app: a, down: map[string]error{}, fetches: map[int32]int{}}
}

// @ enables or disables outage warnings. No warning is printed after SetReporting(false) returns.
func (w *connMonitor) setReporting(on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reporting = on
	clear(w.down)
}

// @ implements kgo.HookBrokerConnect.
func (w *connMonitor) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	w.onConnect(net.JoinHostPort(meta.Host, strconv.Itoa(int(meta.Port))), err)
}

// @ records the result of a connection attempt. It warns once when a server becomes unreachable and once when it
// recovers.
func (w *connMonitor) onConnect(addr string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, was := w.down[addr]
	switch {
	case !w.reporting, errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrClientClosed), errors.Is(err, client.ErrClosed):
	case err == nil && was:
		delete(w.down, addr)
		w.app.warnf("reconnected to the server at %s", addr)
	case err != nil:
		w.down[addr] = err
		if !was {
			w.app.warnf("the server at %s is unreachable (%v): retrying", addr, err)
		}
	}
}

// @ implements kgo.HookBrokerRead. It counts fetch responses.
func (w *connMonitor) OnBrokerRead(meta kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key != fetchKey || err != nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fetches[meta.NodeID]++
}

// @ returns the address and error of a server that is currently unreachable. err is nil if there is none.
func (w *connMonitor) unreachable() (addr string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for addr, err := range w.down {
		return addr, err
	}
	return "", nil
}

// @ returns the number of fetch responses received from each broker.
func (w *connMonitor) fetchCounts() map[int32]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.fetches)
}
