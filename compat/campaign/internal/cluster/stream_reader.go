package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
)

// streamReader starts clients that read a stream from its beginning.
type streamReader struct {
	d       *deployment
	stream  string
	loops   *loops
	observe func(reader string, shard int32, offset int64, value []byte)
	failf   func(format string, args ...any)
}

func (s streamReader) readKafka(ctx context.Context, reader string, opts ...kgo.Opt) error {
	cl, err := s.d.dialKafka(append(opts, kgo.ConsumeTopics(s.stream),
		kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.FetchMaxWait(250*time.Millisecond))...)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	pause := 50 * time.Millisecond
	if reader == finalReader {
		pause = time.Millisecond // it needs a fetch for each tiered segment, of which a long run has thousands
	}
	s.loops.repeat(ctx, pause, func(ctx context.Context) {
		fetches := cl.PollFetches(ctx)
		fetches.EachError(func(_ string, shard int32, err error) {
			if isFatalFetchError(err) {
				s.failf("shard %d: %s: %v", shard, reader, err)
			}
		})
		fetches.EachRecord(func(r *kgo.Record) { s.observe(reader, r.Partition, r.Offset, r.Value) })
	})
	return nil
}

// isFatalFetchError reports whether a consumer would have to stop or reset its position.
func isFatalFetchError(err error) bool {
	rejected := errors.As(err, new(*kerr.Error)) && !kerr.IsRetriable(err)
	return rejected || errors.As(err, new(*kgo.ErrDataLoss))
}

func (s streamReader) readNative(ctx context.Context) error {
	sub, err := s.d.clients[1].Subscribe(ctx, client.Stream{Name: s.stream},
		client.SubscribeOptions{Start: client.Earliest()})
	if err != nil {
		return err
	}
	var next [streamShards]int64
	s.loops.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) {
		for e, err := range sub.Events(ctx) {
			if err != nil {
				if ctx.Err() == nil {
					s.failf("%s: %v", nativeReader, err)
				}
				return
			}
			if e.Offset-e.SkippedBefore != next[e.Shard] {
				s.failf("shard %d: offset %d follows %d, but %d offsets are reported as skipped",
					e.Shard, e.Offset, next[e.Shard]-1, e.SkippedBefore)
			}
			next[e.Shard] = e.Offset + 1
			s.observe(nativeReader, int32(e.Shard), e.Offset, e.Value)
		}
	})
	return nil
}
