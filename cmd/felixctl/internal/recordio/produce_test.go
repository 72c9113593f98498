package recordio

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// acknowledgingWriter acknowledges each record at once.
type acknowledgingWriter struct {
	Writer
	acks *AckTracker
}

func (w acknowledgingWriter) Write(context.Context, *kgo.Record, Line) error {
	w.acks.Complete(0, 0, nil)
	return nil
}

func TestProgressIsFormattedOnlyWhenPrinted(t *testing.T) {
	acks := NewAckTracker("orders", false)
	w := &producer{writer: acknowledgingWriter{acks: acks}, flags: &ProduceFlags{count: 1}, acks: acks, app: &cli.App{}}
	ctx, r := t.Context(), &kgo.Record{}
	if n := testing.AllocsPerRun(99, func() { _ = w.send(ctx, ctx, r, 1) }); n > 1 {
		t.Errorf("%v allocations for a record, want only its copy", n)
	}
	if got := (progress{acks}).String(); got != "100 records acknowledged" {
		t.Errorf("got %q", got)
	}
}
