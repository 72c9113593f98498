package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// readPass consumes bytes of record values from offset 0 of all partitions with a fresh client, and returns the
// records read.
func readPass(ctx context.Context, spec *Spec, bytes int64, w *wireStats) (records int64, err error) {
	cl, err := kgo.NewClient(consumerOpts(spec, spec.Topic, allPartitions(spec.Partitions), kgo.NewOffset().AtStart(),
		w)...)
	if err != nil {
		return 0, err
	}
	defer cl.Close()
	var got int64
	for got < bytes {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			return records, err
		}
		for _, e := range fetches.Errors() {
			return records, fmt.Errorf("fetch of %s %d: %w", e.Topic, e.Partition, e.Err)
		}
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			for _, r := range p.Records {
				got += int64(len(r.Value))
			}
			records += int64(len(p.Records))
		})
	}
	return records, nil
}

// runConsume runs the Consume load with franz-go. It repeats whole passes over the topic for the given time.
func runConsume(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.PassBytes <= 0 {
		return nil, errors.New("a consume load needs the size of the topic")
	}
	w := &wireStats{}
	phase := func(seconds float64) (records int64, err error) {
		for until := deadline(seconds); err == nil && (records == 0 || time.Now().Before(until)); {
			var n int64
			n, err = readPass(ctx, spec, spec.PassBytes, w)
			records += n
		}
		return records, err
	}
	if _, err := phase(spec.WarmSeconds); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	res := &Result{}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	wireBefore := w.read.Load()
	if res.Records, err = phase(spec.Seconds); err != nil {
		return nil, err
	}
	if err := m.end(res); err != nil {
		return nil, err
	}
	res.Bytes = res.Records * int64(spec.RecordBytes)
	res.WireBytes = w.read.Load() - wireBefore
	return res, nil
}
