package nativecmd

import (
	"context"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// writeOnce sends the only record of a command with --id, and waits for its outcome.
func (w *publisher) writeOnce(ctx context.Context, r client.Record, line recordio.Line) {
	ack, err := w.PublishOnce(ctx, w.stream, w.id, r)
	w.acks.Duplicate.Store(ack.Duplicate)
	w.acks.Complete(int32(ack.Shard), ack.Offset, line.Wrap(w.wrap(ctx, err)))
}
