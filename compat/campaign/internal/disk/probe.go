package disk

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// probeTopic receives the probe's records, which are not verified.
const probeTopic = "campaign.probe"

// errNoTopic is returned when deleting a topic that does not exist.
var errNoTopic error = kerr.UnknownTopicOrPartition

// probe produces small records with retries disabled, to observe the error codes that the server returns.
type probe struct {
	cl     *kgo.Client
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu            sync.Mutex
	storageErrors int              // KAFKA_STORAGE_ERROR responses
	other         map[int16]string // other error codes, with their text
}

// startProbe starts a probe that produces every 20 ms until it is stopped.
func startProbe(addr string) (*probe, error) {
	cl, err := campaign.Dial(addr, kgo.DefaultProduceTopic(probeTopic), kgo.DisableIdempotentWrite(),
		kgo.RecordRetries(0), kgo.ProducerLinger(0),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.UnknownTopicRetries(0))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &probe{cl: cl, cancel: cancel, other: map[int16]string{}}
	p.wg.Go(func() {
		for harness.Sleep(ctx, 20*time.Millisecond) == nil {
			err := cl.ProduceSync(ctx, &kgo.Record{Value: make([]byte, 4096)}).FirstErr()
			p.recordError(err)
		}
	})
	return p, nil
}

// recordError counts a Kafka error. Network errors are ignored, since the server may have been killed.
func (p *probe) recordError(err error) {
	var ke *kerr.Error
	if !errors.As(err, &ke) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if ke.Code == kerr.KafkaStorageError.Code {
		p.storageErrors++
	} else {
		p.other[ke.Code] = err.Error()
	}
}

// seen returns the number of storage errors so far.
func (p *probe) seen() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.storageErrors
}

// awaitFull waits for the first storage error.
func (p *probe) awaitFull(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for p.seen() == 0 {
		if err := harness.Sleep(ctx, 5*time.Millisecond); err != nil {
			return fmt.Errorf("no storage error within %v of a filling disk: %w", limit, err)
		}
	}
	return nil
}

// stop ends the probe and returns how many storage errors and which other errors it saw.
func (p *probe) stop() (storageErrors int, other map[int16]string) {
	p.cancel()
	p.wg.Wait()
	p.cl.Close()
	return p.storageErrors, p.other
}

// fillTopic synchronously produces about size bytes to a topic.
func fillTopic(ctx context.Context, addr, topic string, size int) error {
	cl, err := campaign.Dial(addr, kgo.DefaultProduceTopic(topic))
	if err != nil {
		return err
	}
	defer cl.Close()
	const each = 16 << 10
	records := make([]*kgo.Record, size/each)
	for i := range records {
		// Use incompressible data, since the client compresses by default.
		value := make([]byte, each)
		x := uint32(i)*2654435761 + 1
		for j := range value {
			x ^= x << 13
			x ^= x >> 17
			x ^= x << 5
			value[j] = byte(x)
		}
		records[i] = &kgo.Record{Value: value}
	}
	if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("fill %s: %w", topic, err)
	}
	return nil
}
