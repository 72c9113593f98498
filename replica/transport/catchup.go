package transport

import (
	"bufio"
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/replica"
)

// catchUpIdleTime is how long a catch-up connection stays open without a message.
const catchUpIdleTime = 5 * time.Second

// sendCatchUp sends the messages of the CatchUp lane until the link stops. It connects only when there are any.
//
// A failure does not make the peer count as down, because the live shards may be unaffected. The manager detects the
// lost messages like any others.
func (l *link) sendCatchUp() {
	for l.ctx.Err() == nil {
		if messages := l.pullCatchUp(l.ctx, nil); len(messages) > 0 {
			l.reportClosed(l.sendUntilIdle(messages))
		}
	}
}

// pullCatchUp appends the next messages to the empty slice dst. It waits until there are any, or until ctx is done.
func (l *link) pullCatchUp(ctx context.Context, dst []replica.Message) []replica.Message {
	for {
		if dst = l.t.opts.Manager.Pull(l.node.Broker, replica.CatchUp, 0, dst); len(dst) > 0 {
			return dst
		}
		select {
		case <-l.pending[replica.CatchUp][0]:
		case <-ctx.Done():
			return dst
		}
	}
}

// sendUntilIdle opens a catch-up connection, and sends messages and those that follow them.
func (l *link) sendUntilIdle(messages []replica.Message) error {
	defer func() {
		for i := range messages { // those that were not written
			messages[i].Transfer.Release()
		}
	}()
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	l.stateMu.Lock()
	l.cancelCatchUp = cancel
	l.stateMu.Unlock()
	c, err := l.t.opts.Peers.Dial(ctx, l.node.ID, l.node.PeerAddr, catchUpService)
	if err != nil {
		return err
	}
	defer closeWhenDone(ctx, c)()
	if err := l.handshake(c, true); err != nil {
		return err
	}
	defer l.buffer(c)()
	w := bufio.NewWriterSize(c, recordBytes)
	for len(messages) > 0 {
		if err := l.write(c, w, messages); err != nil {
			return err
		}
		idle, stop := context.WithTimeout(ctx, catchUpIdleTime)
		messages = l.pullCatchUp(idle, messages[:0])
		stop()
	}
	return nil
}

// receiveCatchUp replaces the inbound catch-up connection with c and uses it until it is closed.
func (l *link) receiveCatchUp(c *peer.Conn) {
	defer closeWhenDone(l.ctx, c)()
	if err := l.handshake(c, false); err != nil {
		l.reportClosed(err)
		return
	}
	if slot := &l.inbound[replica.CatchUp]; slot.acquire(l.ctx, c) {
		defer slot.release()
		defer l.buffer(c)()
		g, ctx := errgroup.WithContext(l.ctx)
		defer closeWhenDone(ctx, c)()
		l.newStream(c, replica.CatchUp, 0).start(ctx, g)
		l.reportClosed(g.Wait())
	}
}
