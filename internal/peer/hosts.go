package peer

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/network"
)

const (
	// lookupGrace is how long a lookup may run before dials use the previous answer instead of waiting for it.
	lookupGrace = 100 * time.Millisecond
	// slowLookup is the duration from which a lookup is logged.
	slowLookup = 2 * time.Second
	// lookupReportInterval separates the warnings about one name. It is also how long a failure remains a notice.
	lookupReportInterval = time.Minute
)

// hostCache looks up the host names of other nodes, and keeps the latest answer for each name in memory.
//
// Every dial starts a lookup unless one is running, so a node that has moved is found as soon as DNS knows. A lookup
// outlives the dial that started it, because most callers give up sooner than a resolver turns to its second server.
// An earlier answer can be out of date, which is safe because the handshake verifies the node.
//
// It is safe for concurrent use.
type hostCache struct {
	ctx    context.Context // ends the lookups
	logger *zap.Logger
	wg     sync.WaitGroup

	mu    sync.Mutex
	hosts map[string]*host
}

// host is the state of one name. hostCache.mu guards it.
type host struct {
	ips []string // the latest answer; nil if there has been none
	err error    // of the latest lookup that has ended

	running chan struct{} // closed when the current lookup ends; nil if there is none
	started time.Time
	ended   time.Time
	warned  time.Time
}

// lookup returns the IP addresses of name. It waits for a new answer until ctx is done, but only for lookupGrace if it
// has an earlier one. If it returns that earlier answer, or none, it also returns the reason as a *net.DNSError.
func (c *hostCache) lookup(ctx context.Context, name string) ([]string, error) {
	if !network.IsName(name) {
		return []string{name}, nil
	}
	c.mu.Lock()
	h := c.startLocked(name)
	running, answered, graceEnd := h.running, h.ips != nil, h.started.Add(lookupGrace)
	c.mu.Unlock()
	if answered {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, graceEnd)
		defer cancel()
	}
	var pending error
	select {
	case <-running:
	case <-ctx.Done():
		pending = network.LookupEnded(ctx, name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if pending != nil && h.err == nil {
		return h.ips, pending
	}
	return h.ips, h.err
}

// prefetch starts the first lookup of addr's host, so that there is an answer if DNS fails before the first dial.
func (c *hostCache) prefetch(addr string) {
	name, _, err := net.SplitHostPort(addr)
	if err != nil || !network.IsName(name) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.hosts[name]; h == nil || h.ips == nil {
		c.startLocked(name)
	}
}

// startLocked starts a lookup of name, unless one is running or the transport is closed.
func (c *hostCache) startLocked(name string) *host {
	h := c.hosts[name]
	if h == nil {
		if c.hosts == nil || len(c.hosts) >= maxKnownNodes {
			c.hosts = map[string]*host{}
		}
		h = new(host)
		c.hosts[name] = h
	}
	if h.running == nil && c.ctx.Err() == nil {
		h.running, h.started = make(chan struct{}), time.Now()
		c.wg.Go(func() { c.run(name, h) })
	}
	return h
}

func (c *hostCache) run(name string, h *host) {
	ips, err := network.LookupHost(c.ctx, name)
	c.mu.Lock()
	recovered := h.err != nil && err == nil
	if err == nil {
		h.ips = ips
	}
	h.err, h.ended = err, time.Now()
	close(h.running)
	h.running = nil
	took, previous := h.ended.Sub(h.started), h.ips
	warn := (err != nil || took >= slowLookup) && h.ended.Sub(h.warned) >= lookupReportInterval
	if warn {
		h.warned = h.ended
	}
	c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
	case warn && err != nil:
		c.logger.Warn("cannot look up the host name of a node; check the name and this machine's name servers",
			zap.Error(err), zap.Strings("still_using", previous))
	case warn:
		c.logger.Warn("looking up the host name of a node is slow; check this machine's name servers",
			zap.String("host", name), zap.Duration("took", took))
	case recovered:
		c.logger.Info("the host name of a node resolves again", zap.String("host", name))
	}
}

// wait returns when all lookups have ended. c.ctx must be done.
func (c *hostCache) wait() {
	c.mu.Lock()
	c.hosts = nil // no lookup starts after the lock is released, because startLocked checks c.ctx under it
	c.mu.Unlock()
	c.wg.Wait()
}

// unanswered returns the reason if addr's host is being looked up and has never had an answer, or else nil. ctx is the
// context of a caller that has given up.
func (c *hostCache) unanswered(ctx context.Context, addr string) error {
	name, _, _ := net.SplitHostPort(addr)
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.hosts[name]; h != nil && h.ips == nil && h.running != nil {
		return network.LookupEnded(ctx, name)
	}
	return nil
}

// Prefetch starts to look up the host name of addr, which has the form "host:port". Call it for the nodes that this
// one may have to dial later, such as the controllers that do not lead now.
func (t *Transport) Prefetch(addr string) {
	if t.opts.DialContext == nil {
		t.hosts.prefetch(addr)
	}
}

// Notices describes the host names of other nodes whose latest lookup has failed, for the node's status.
func (t *Transport) Notices() (notices []string) {
	t.hosts.mu.Lock()
	defer t.hosts.mu.Unlock()
	for _, h := range t.hosts.hosts {
		// Nothing looks up the name of a removed node again, so a failure has to expire.
		if h.err == nil || time.Since(h.ended) > lookupReportInterval {
			continue
		}
		effect := "cannot connect to that node"
		if h.ips != nil {
			effect = "still uses the address " + strings.Join(h.ips, " or ")
		}
		notices = append(notices, fmt.Sprintf("cannot look up the host name of a node (%v), so it %s; "+
			"check the name and this node's name servers", h.err, effect))
	}
	slices.Sort(notices)
	return notices
}
