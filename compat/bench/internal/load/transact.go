package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/gen"
	"github.com/felixlog/felix/compat/bench/internal/hist"
)

// transactor is a producer that runs one transaction at a time. Its index is the key of its records.
type transactor struct {
	cl      *kgo.Client
	key     []byte
	commits []time.Time // when each commit was requested
	ack     hist.Hist
}

// run repeats transactions until the deadline.
func (t *transactor) run(ctx context.Context, spec *Spec, values [][]byte, until time.Time) error {
	t.ack = hist.Hist{}
	records := make([]*kgo.Record, spec.TransactionRecords)
	for n := 0; time.Now().Before(until); n++ {
		for i := range records {
			records[i] = &kgo.Record{
				Topic: spec.Topic, Partition: int32(i % spec.Partitions), Key: t.key, Value: values[(n+i)%len(values)],
			}
		}
		if err := errors.Join(t.cl.BeginTransaction(), t.cl.ProduceSync(ctx, records...).FirstErr()); err != nil {
			return err
		}
		start := time.Now()
		if err := t.cl.EndTransaction(ctx, kgo.TryCommit); err != nil {
			return err
		}
		t.commits = append(t.commits, start)
		t.ack.Add(time.Since(start))
	}
	return nil
}

// runTransact runs the Transact load. Result.Ack is the duration of a commit, and Result.EndToEnd lasts from its start
// until a read_committed consumer has the whole transaction.
func runTransact(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	producers := make([]transactor, max(spec.Producers, 1))
	for i := range producers {
		opts := append(producerOpts(spec), kgo.TransactionalID(fmt.Sprint(spec.Topic, "-", i)))
		if spec.FastRetries {
			// Kafka rejects a transaction until the previous one is complete. The default backoff is 20 ms.
			opts = append(opts, kgo.ConcurrentTransactionsBackoff(time.Millisecond),
				// By default, a retriable Produce error stalls the producer for up to 5 s, until the next metadata refresh.
				kgo.MetadataMinAge(10*time.Millisecond),
				kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
		}
		cl, err := kgo.NewClient(opts...)
		if err != nil {
			return nil, err
		}
		defer cl.Close()
		producers[i] = transactor{cl: cl, key: []byte(strconv.Itoa(i))}
	}
	v := &visibility{times: map[string][]time.Time{}}
	go v.consume(ctx, spec)
	res, err := measureTransactions(ctx, spec, producers, out)
	if err != nil {
		return nil, err
	}
	var ack, visible hist.Hist
	for i := range producers {
		ack.Merge(&producers[i].ack)
		if err := v.addDelays(&producers[i], &visible); err != nil {
			return nil, err
		}
	}
	res.Records = ack.Count() * int64(spec.TransactionRecords)
	res.Bytes = res.Records * int64(spec.RecordBytes)
	res.Ack, res.EndToEnd = new(QuantilesOf(&ack)), new(QuantilesOf(&visible))
	return res, nil
}

// measureTransactions runs the warm-up and the measurement, and returns the times of the latter.
func measureTransactions(ctx context.Context, spec *Spec, producers []transactor, out io.Writer) (*Result, error) {
	values := gen.Values(spec.RecordBytes)
	phase := func(seconds float64) error {
		until, errs := deadline(seconds), make([]error, len(producers))
		var wg sync.WaitGroup
		for i := range producers {
			wg.Go(func() { errs[i] = producers[i].run(ctx, spec, values, until) })
		}
		wg.Wait()
		return errors.Join(errs...)
	}
	if spec.WarmSeconds > 0 {
		if err := phase(spec.WarmSeconds); err != nil {
			return nil, fmt.Errorf("warm-up: %w", err)
		}
	}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	res := &Result{}
	return res, errors.Join(phase(spec.Seconds), m.end(res))
}

// visibility records when a consumer has received each committed transaction in full.
type visibility struct {
	mu    sync.Mutex
	times map[string][]time.Time // by producer
	err   error                  // set when the consumer has stopped
}

func (v *visibility) consume(ctx context.Context, spec *Spec) {
	err := v.poll(ctx, spec)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.err = err
}

// poll consumes until an error occurs. A transaction is complete when each partition has delivered its share.
func (v *visibility) poll(ctx context.Context, spec *Spec) error {
	cl, err := kgo.NewClient(consumerOpts(spec)...)
	if err != nil {
		return err
	}
	defer cl.Close()
	type position struct {
		producer string
		index    int
	}
	byPartition, byTransaction := map[position]int{}, map[position]int{}
	for {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		now := time.Now()
		v.mu.Lock()
		for r := range fetches.RecordsAll() {
			p := position{string(r.Key), int(r.Partition)}
			share := (spec.TransactionRecords - p.index + spec.Partitions - 1) / spec.Partitions
			t := position{p.producer, byPartition[p] / share}
			byPartition[p]++
			if byTransaction[t]++; byTransaction[t] == spec.TransactionRecords {
				delete(byTransaction, t)
				v.times[p.producer] = append(v.times[p.producer], now)
			}
		}
		v.mu.Unlock()
	}
}

// addDelays waits until all transactions of t are visible, and adds the delays of the measured ones to h.
func (v *visibility) addDelays(t *transactor, h *hist.Hist) error {
	for ; ; time.Sleep(time.Millisecond) {
		v.mu.Lock()
		times, err := v.times[string(t.key)], v.err
		v.mu.Unlock()
		if err != nil || len(times) > len(t.commits) {
			return errors.Join(err, fmt.Errorf("%d transactions are visible, %d committed", len(times), len(t.commits)))
		}
		if len(times) == len(t.commits) {
			for i := len(times) - int(t.ack.Count()); i < len(times); i++ {
				h.Add(times[i].Sub(t.commits[i]))
			}
			return nil
		}
	}
}
