package nativeconn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// Protocol implements recordio.Protocol for the native listener.
type Protocol struct{}

// openStream connects, and returns the target's stream and its number of shards.
func openStream(ctx context.Context, t recordio.Target) (n *Conn, s client.Stream, shards int, err error) {
	if n, err = dial(ctx, t.App, t.Monitor); err != nil {
		return nil, s, 0, err
	}
	s = client.Stream{Namespace: t.Name.Namespace, Name: t.Name.Stream}
	if shards, err = n.shardCount(ctx, s); err != nil {
		n.Disconnect()
	}
	return n, s, shards, err
}

// publisher implements recordio.Writer.
type publisher struct {
	*Conn
	p    *client.Publisher
	acks *recordio.AckTracker
	op   string

	stream    client.Stream
	partition int32  // negative if the partitioner chooses
	id        string // of the only record, or empty
}

// NewWriter implements recordio.Protocol.
func (Protocol) NewWriter(
	ctx context.Context, t recordio.Target, f *recordio.ProduceFlags, acks *recordio.AckTracker,
) (recordio.Writer, error) {
	n, s, _, err := openStream(ctx, t)
	if err != nil {
		return nil, err
	}
	// Let the command time out first, since its error is more specific. A record can also wait for a full buffer to
	// cross a slow link, which takes over half a minute at 2 Mbit/s.
	o := client.PublisherOptions{AckOnCommit: true, DeliveryTimeout: 2*t.Timeout + time.Minute}
	if acks.NoAcks {
		o.Guarantee, o.Ack, o.AckOnCommit = client.AtMostOnce, client.AckNone, false
	} else if !f.Idempotent {
		o.Guarantee = client.AtLeastOnce
	}
	acks.Ordered = o.Guarantee == client.Idempotent // otherwise a retry can reorder batches
	w := &publisher{Conn: n, acks: acks, op: "publish to " + s.String(), stream: s, partition: f.Partition, id: f.ID}
	if w.p, err = n.NewPublisher(s, o); err != nil {
		n.Disconnect()
		return nil, n.WrapError(ctx, w.op, err)
	}
	return w, nil
}

func (w *publisher) Write(ctx context.Context, r *kgo.Record, line recordio.Line) error {
	if !r.Timestamp.IsZero() {
		return cli.UsageErrorf("the native protocol cannot keep a record's timestamp: use --protocol kafka, " +
			"or remove the fields timestamp and timestamp_ms")
	}
	rec := client.Record{Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		rec.Headers = append(rec.Headers, client.Header(h))
	}
	if r.Partition >= 0 {
		rec.Shard = new(uint32(r.Partition))
	}
	if w.id != "" {
		w.writeOnce(ctx, rec, line)
		return nil
	}
	onAck := func(ack client.Ack, err error) {
		addLine := line.Wrap
		if e, ok := errors.AsType[*client.Error](err); ok && e.Code == client.CodeInvalidRequest {
			addLine = line.WrapBatch
		}
		w.acks.Complete(int32(ack.Shard), ack.Offset, addLine(w.wrap(ctx, err)))
	}
	if err := w.p.PublishAsync(ctx, rec, onAck); err != nil {
		onAck(client.Ack{}, err)
	}
	return nil
}

func (w *publisher) wrap(ctx context.Context, err error) error {
	if errors.Is(err, client.ErrNotFound) { // the topic existed when the writer was opened
		return recordio.ReplacedError(w.stream.String())
	}
	return w.WrapError(ctx, w.op, err)
}

func (w *publisher) Finish(ctx context.Context) error { return w.wrap(ctx, w.p.Close(ctx)) }
func (w *publisher) Close()                           { w.Disconnect() }

func (w *publisher) Diagnose(ctx context.Context, prefix string) error {
	ctx, cancel := w.App.Clock.WithTimeout(ctx, min(w.App.Timeout, recordio.InterruptGrace))
	defer cancel()
	owners, _ := w.Owners(ctx, w.stream) // without a response, the general advice below applies
	for _, o := range owners {
		if o.Unavailable != "" && (w.partition < 0 || int32(o.Shard) == w.partition) {
			return kafka.Wrap(fmt.Sprintf("%s: partition %d", prefix, o.Shard), kafka.ErrUnavailable, "")
		}
	}
	return cli.UnreachableErrorf("%s: the link may have stalled, the server at %s may be overloaded or out of disk "+
		"space, or replicas may be down; check its log and felixctl cluster status, or try a longer --timeout", prefix,
		w.App.Brokers)
}

// writeOnce sends the only record of a command with --id, and waits for its outcome.
func (w *publisher) writeOnce(ctx context.Context, r client.Record, line recordio.Line) {
	ack, err := w.PublishOnce(ctx, w.stream, w.id, r)
	w.acks.Duplicate.Store(ack.Duplicate)
	w.acks.Complete(int32(ack.Shard), ack.Offset, line.Wrap(w.wrap(ctx, err)))
}
