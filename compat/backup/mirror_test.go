package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/harness"
)

// One transaction stays open on the source through every event, and must be visible once it commits.
func TestMirrorContinuesAfterAMoveARestartAndARestore(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	source, c := startCluster(ctx, t, 1), startCluster(ctx, t, 4)
	source.ctl(ctx, "topic create "+topic+" --partitions 1")
	producer, err := kgo.NewClient(kgo.SeedBrokers(source.Addrs("kafka")...), kgo.DefaultProduceTopic(topic),
		kgo.TransactionalID("open"), kgo.TransactionTimeout(5*time.Minute))
	must(t, err)
	defer producer.Close()
	must(t, producer.BeginTransaction())
	c.ctl(ctx, "mirror create m --from "+source.Bootstrap())
	var written int64
	await := func(state string) {
		t.Helper()
		eventually(ctx, t, func() error {
			var m apitypes.Mirror
			out := c.ctl(ctx, "mirror describe m -o json")
			must(t, json.Unmarshal(out, &m))
			if len(m.Topics) == 1 && m.Topics[0].State == state {
				if end := m.Topics[0].Partitions[0].End; end != nil && *end == written {
					return nil
				}
			}
			return fmt.Errorf("want %d records and the state %s: %s", written, state, out)
		})
	}
	write := func() {
		must(t, producer.ProduceSync(ctx, &kgo.Record{Value: fmt.Append(nil, written)}).FirstErr())
		written++
		await(apitypes.Mirroring)
	}
	write()
	must(t, c.MoveAway(ctx, topic))
	write()
	must(t, c.Each((*harness.Node).Stop))
	must(t, c.Each(func(n *harness.Node) error { return n.Restart(ctx) }))
	write()
	location := t.TempDir()
	id := c.backUp(ctx, location).ID
	write()
	c.destroy()
	c.restore(ctx, location, id, nil)
	written--
	await(apitypes.MirrorPaused)
	c.ctl(ctx, "mirror resume m")
	written++
	write()

	must(t, producer.EndTransaction(ctx, kgo.TryCommit))
	reader, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs("kafka")...), kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	must(t, err)
	defer reader.Close()
	for next := int64(0); next < written; {
		must(t, ctx.Err())
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if r.Offset != next || string(r.Value) != fmt.Sprint(next) {
				t.Fatalf("got %q at offset %d, want offset %d", r.Value, r.Offset, next)
			}
			next++
		})
	}

	// A stopped topic stays writable, and a copied group keeps its offset.
	source.ctl(ctx, "group reset-offsets copied --topic "+topic+" --to-offset 2 --execute")
	awaitOffset := func() {
		t.Helper()
		client, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs("kafka")...))
		must(t, err)
		defer client.Close()
		eventually(ctx, t, func() error {
			if offsets, err := kadm.NewClient(client).FetchOffsets(ctx, "copied"); offsets[topic][0].At != 2 {
				return fmt.Errorf("the offsets are %v: %w", offsets, err)
			}
			return nil
		})
	}
	awaitOffset()
	c.ctl(ctx, "mirror failover m --yes")
	location = t.TempDir()
	id = c.backUp(ctx, location).ID
	c.destroy()
	c.restore(ctx, location, id, nil)
	awaitOffset()
	c.ctl(ctx, "produce "+topic+" local")
}
