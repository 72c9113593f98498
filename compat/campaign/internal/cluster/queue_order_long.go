package cluster

import (
	"context"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/network"
)

const (
	longJob = 5 * orderedVisibility / 2
	// A worker is cut off for cutOffTime after each connectedTime.
	cutOffTime    = 2 * orderedVisibility
	connectedTime = 6 * orderedVisibility
	// handlerGrace allows for a late timer on a busy machine, and for the clock faults.
	handlerGrace = orderedVisibility / 4
)

// startLongWorker runs Queue.Work with jobs that outlast the visibility timeout, and cuts it off from time to time.
func (w *orderedWorkload) startLongWorker(ctx context.Context, d *deployment) error {
	link := new(faultyLink)
	c, err := d.dialNative(network.With(ctx, link), d.nodes[0])
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = c.Close() })
	w.workers.repeat(ctx, connectedTime, func(ctx context.Context) {
		link.down.Store(true)
		defer link.down.Store(false)
		_ = harness.Sleep(ctx, cutOffTime)
	})
	o := client.WorkOptions{Concurrency: 2, Prefetch: 1, Consumer: "long", RetryDelay: time.Millisecond, DrainTimeout: time.Second}
	w.workers.repeat(ctx, time.Second, func(ctx context.Context) {
		_ = c.Queue(orderedStream, queueGroup).Work(ctx, o, w.runLongJob) // after an error, its claims expire
	})
	return nil
}

func (w *orderedWorkload) runLongJob(ctx context.Context, j client.Job) error {
	key, n, now := string(j.Key), jobNumber(j.Value), time.Now()
	// Work starts no job whose claim has ended, so the job must be as current as one that was just polled.
	w.checker.delivered(key, n, orderedClaim{polled: now.Add(-handlerGrace)}, now)
	w.checker.checkNoHandler(key, n)
	w.checker.update(key, func(k *keyProgress) { k.handlerDone = ctx.Done() })
	if rand.N(3) == 0 {
		if err := harness.Sleep(ctx, longJob); err != nil {
			w.stoppedJobs.Add(1)
			return err
		}
		w.longJobs.Add(1)
	}
	w.checker.responding(key, n, orderedClaim{}, true)
	return nil
}

// checkNoHandler requires that no handler of Queue.Work still runs the key, of which job n has just been claimed.
func (c *orderChecker) checkNoHandler(key string, n int) {
	var done <-chan struct{}
	if c.update(key, func(k *keyProgress) { done = k.handlerDone }); done == nil {
		return
	}
	select {
	case <-done:
	case <-time.After(handlerGrace):
		c.Failf("key %s: job %d was delivered while a handler of that key had not been told to stop", key, n)
	}
}

// faultyLink is the operating system's network, but loses all UDP packets while down is set. It has no TCP, to which the
// client would fall back.
type faultyLink struct {
	net.ListenConfig
	down atomic.Bool
}

// DialContext implements network.Dialer.
func (*faultyLink) DialContext(_ context.Context, protocol, _ string) (net.Conn, error) {
	return nil, &net.OpError{Op: "dial", Net: protocol, Err: syscall.ECONNREFUSED}
}

// ListenPacket implements network.Binder.
func (l *faultyLink) ListenPacket(ctx context.Context, protocol, addr string) (net.PacketConn, error) {
	conn, err := l.ListenConfig.ListenPacket(ctx, protocol, addr)
	if err != nil {
		return nil, err
	}
	return faultyConn{conn, l}, nil
}

type faultyConn struct {
	net.PacketConn
	link *faultyLink
}

func (c faultyConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	if c.link.down.Load() {
		return len(p), nil
	}
	return c.PacketConn.WriteTo(p, addr)
}

func (c faultyConn) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		if n, addr, err := c.PacketConn.ReadFrom(p); err != nil || !c.link.down.Load() {
			return n, addr, err
		}
	}
}
