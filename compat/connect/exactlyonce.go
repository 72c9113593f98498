package connect

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// readCommitted passes the new committed records of p's topic below the offset end to p.topicChecker.
func (p *Pipe) readCommitted(ctx context.Context, addr string, end int64) error {
	next := p.recordsEnd
	cl, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{p.name: {0: kgo.NewOffset().At(next)}}))
	if err != nil {
		return err
	}
	defer cl.Close()
	for next < end {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("read %s at offset %d of %d: %w", p.name, next, end, err)
		}
		for r := range fetches.RecordsAll() {
			next = r.Offset + 1
			if r.Attrs.IsControl() {
				continue
			}
			if !r.Attrs.IsTransactional() {
				p.topicChecker.addProblem("offset %d was written outside a transaction", r.Offset)
			}
			p.topicChecker.add(string(r.Value))
			p.recordsEnd = next
		}
	}
	return nil
}
