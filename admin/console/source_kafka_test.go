package console

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/log/recordbatch"
)

func TestLargeBatchesAreDecompressedOneAtATime(t *testing.T) {
	source := &kafkaSource{large: make(chan struct{}, 1)}
	read := func(ctx context.Context, codec recordbatch.Codec, size int, during func()) error {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Codec: codec})
		b.Append(1, nil, make([]byte, size))
		batch, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		_, err = source.visitBatches(ctx, &kmsg.FetchResponseTopicPartition{RecordBatches: batch}, 0,
			func(*record) bool { during(); return true })
		return err
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, codec := range []recordbatch.Codec{
		recordbatch.CodecGzip, recordbatch.CodecSnappy, recordbatch.CodecLZ4, recordbatch.CodecZstd,
	} {
		var small, large error
		err := read(t.Context(), codec, smallDecodedBytes, func() {
			small, large = read(cancelled, codec, 1<<10, func() {}), read(cancelled, codec, smallDecodedBytes, func() {})
		})
		if err != nil || small != nil || !errors.Is(large, context.Canceled) || len(source.large) > 0 {
			t.Fatalf("%v: got %v, and concurrently %v for a small and %v for a large batch; %d slots are still held",
				codec, err, small, large, len(source.large))
		}
	}
}
