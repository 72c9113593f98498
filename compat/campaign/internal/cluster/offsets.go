package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// offsetWorkload commits increasing offsets for several Kafka groups, and checks that they never go back.
type offsetWorkload struct {
	campaign.Violations
	counters
	loops
}

// commitChecker tracks the offsets that one group may have. Offset 0 stands for no commit.
type commitChecker struct {
	sent, current int64
	// uncertain holds failed commits. The value is true if there was no response, in which case the request may be
	// delayed and take effect even after a later one.
	uncertain map[int64]bool
}

// committed records the outcome of committing c.sent.
func (c *commitChecker) committed(err error) {
	if err != nil {
		c.uncertain[c.sent] = !errors.As(err, new(*kerr.Error))
		return
	}
	c.current = c.sent
	maps.DeleteFunc(c.uncertain, func(_ int64, delayed bool) bool { return !delayed })
}

func (c *commitChecker) fetched(offset int64) error {
	if _, ok := c.uncertain[offset]; !ok && offset != c.current {
		return fmt.Errorf("fetched offset %d after %d was committed", offset, c.current)
	}
	delete(c.uncertain, offset)
	c.current = offset
	return nil
}

func (w *offsetWorkload) start(ctx context.Context, d *deployment) error {
	for i := range 4 {
		group, c := fmt.Sprint("group-", i), &commitChecker{uncertain: map[int64]bool{}}
		w.add(group, 0)
		// A retry inside the client would hide an attempt from the checker.
		cl, err := d.dialKafka(kgo.RequestRetries(0))
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, cl.Close)
		w.repeat(ctx, 150*time.Millisecond, func(ctx context.Context) { w.step(ctx, kadm.NewClient(cl), group, c) })
	}
	return nil
}

// step fetches before it commits, so that a new commit cannot conceal a lost one.
func (w *offsetWorkload) step(ctx context.Context, admin *kadm.Client, group string, c *commitChecker) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	fetched, err := admin.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) || fetched.Error() != nil {
		return
	}
	offset, _ := fetched.Lookup(probeTopic, 0)
	if err := c.fetched(max(offset.At, 0)); err != nil {
		w.Failf("%s: %v", group, err)
	}
	c.sent++
	var offsets kadm.Offsets
	offsets.AddOffset(probeTopic, 0, c.sent, -1)
	err = admin.CommitAllOffsets(ctx, group, offsets)
	c.committed(err)
	if err == nil {
		w.add(group, 1)
	}
}

func (w *offsetWorkload) check() []string { return w.Failures() }

func (w *offsetWorkload) finish(context.Context) (string, error) {
	w.stop()
	var total int64
	for _, n := range w.progress() {
		total += n
	}
	return fmt.Sprintf("%d commits", total), nil
}
