package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/replica"
)

const (
	// recordBytes is the size of a TLS record. Small messages share one, and larger payloads bypass the buffer.
	recordBytes       = 16 << 10
	socketBufferBytes = 256 << 10
	connectionBytes   = 2 * (recordBytes + socketBufferBytes)

	// completionQueueLength is how many groups of waiters may await notification before the receiver blocks.
	completionQueueLength = 64
	// messagesPerCompletion limits how long waiters are collected while messages keep arriving.
	messagesPerCompletion = 256
)

// exchange receives messages until c fails, and runs send meanwhile unless it is nil. Waiters are notified on a third
// goroutine, because their callbacks read logs and encode responses, which would delay every shard that shares the
// connection.
func (l *link) exchange(c *peer.Conn, send func(context.Context, *peer.Conn) error) error {
	defer l.buffer(c)()
	g, ctx := errgroup.WithContext(l.ctx)
	defer closeWhenDone(ctx, c)()
	completions := make(chan replica.Completions, completionQueueLength)
	r := &receiver{link: l, r: bufio.NewReaderSize(c, recordBytes), completions: completions}
	g.Go(r.run)
	if send != nil {
		g.Go(func() error { return send(ctx, c) })
	}
	for done := range completions {
		done.Notify()
	}
	return g.Wait()
}

// buffer prepares c for messages, and returns a function that releases the memory.
func (l *link) buffer(c *peer.Conn) (release func()) {
	l.t.opts.Memory.Charge(connectionBytes)
	c.Buffer(socketBufferBytes)
	return func() { l.t.opts.Memory.Release(connectionBytes) }
}

// sendLive writes the messages of the Live lane to c.
func (l *link) sendLive(ctx context.Context, c *peer.Conn) error {
	w := bufio.NewWriterSize(c, recordBytes)
	var messages []replica.Message
	for {
		if messages = l.pull(ctx, replica.Live, messages[:0]); len(messages) == 0 {
			return ctx.Err()
		}
		if err := l.write(c, w, messages); err != nil {
			return err
		}
	}
}

// pull appends a lane's next messages to the empty slice dst. It waits until there are any, or until ctx is done.
func (l *link) pull(ctx context.Context, lane replica.Lane, dst []replica.Message) []replica.Message {
	for {
		if dst = l.t.opts.Manager.Pull(l.node.Broker, lane, dst); len(dst) > 0 {
			return dst
		}
		select {
		case <-l.pending[lane]:
		case <-ctx.Done():
			return dst
		}
	}
}

// write sends messages through w, the buffer of c, with one flush. It releases them.
func (l *link) write(c *peer.Conn, w *bufio.Writer, messages []replica.Message) error {
	opts := &l.t.opts
	var size int64
	for i := range messages {
		size += int64(payloadBytes(&messages[i]))
	}
	opts.Memory.Charge(size)
	for i := range messages {
		writeMessage(w, &messages[i])
		messages[i].Transfer.Release()
	}
	opts.Memory.Release(size)
	clear(messages)
	if err := errors.Join(w.Flush(), c.Flush()); err != nil {
		return err
	}
	opts.Metrics.sentMessages.Add(float64(len(messages)))
	opts.Metrics.sentBytes.Add(float64(size))
	return nil
}

// writeMessage writes m to w. The next Flush reports any error.
func writeMessage(w *bufio.Writer, m *replica.Message) {
	header := appendHeader(binary.BigEndian.AppendUint32(w.AvailableBuffer(), 0), m)
	binary.BigEndian.PutUint32(header, uint32(len(header)-peer.FrameHeaderBytes))
	_, _ = w.Write(header)
	_, _ = w.Write(m.Reset.Producers)
	for _, c := range m.Transfer.Chunks {
		_, _ = w.Write(c.Data)
	}
}

// receiver passes the messages of one connection to the manager.
type receiver struct {
	link        *link
	r           *bufio.Reader
	completions chan<- replica.Completions
	done        replica.Completions

	// Reused for every message.
	header  []byte
	message replica.Message
	chunk   [1]log.Chunk
}

func (r *receiver) run() error {
	defer close(r.completions)
	defer r.complete()
	for n := 1; ; n++ {
		if err := r.receive(); err != nil {
			return err
		}
		if r.r.Buffered() == 0 || n%messagesPerCompletion == 0 {
			r.complete()
		}
	}
}

// complete queues the satisfied waiters for notification.
func (r *receiver) complete() {
	if !r.done.Empty() {
		r.completions <- r.done
		r.done = replica.Completions{}
	}
}

func (r *receiver) receive() (err error) {
	opts, m := &r.link.t.opts, &r.message
	if r.header, err = peer.ReadFrame(r.r, r.header, maxHeaderBytes); err != nil {
		return err
	}
	size, err := parseHeader(r.header, m, opts.MaxPayloadBytes)
	if err != nil {
		return err
	}
	if size > 0 {
		r.complete() // acknowledgements must not wait for another shard's write
		opts.Memory.Charge(int64(size))
		defer opts.Memory.Release(int64(size))
		payload := opts.Pool.Get(size)
		defer payload.Release()
		if _, err := io.ReadFull(r.r, payload.Bytes()); err != nil {
			return err
		}
		if m.Type == replica.MsgReset {
			m.Reset.Producers = payload.Bytes()
		} else {
			m.Transfer.Chunks = append(r.chunk[:0], log.Chunk{Data: payload.Bytes()})
		}
		opts.Metrics.receivedBytes.Add(float64(size))
	}
	opts.Manager.Receive(r.link.node.Broker, m, &r.done)
	r.chunk[0] = log.Chunk{}
	return nil
}
