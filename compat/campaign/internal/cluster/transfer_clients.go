package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/compat/harness"
)

const transferPause = 100 * time.Millisecond

// transactionFlow is a version of Kafka's transaction protocol.
type transactionFlow string

const (
	classicFlow transactionFlow = "classic"
	kip890Flow  transactionFlow = "kip890"
)

// options configures a transactional client, which must be replaced after any error.
func (f transactionFlow) options(id string, more ...kgo.Opt) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.TransactionalID(id), kgo.TransactionTimeout(5 * nodeExpiry), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), kgo.ProduceRequestTimeout(callTimeout), kgo.DialTimeout(callTimeout),
	}
	if f == classicFlow {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 11)
		// If EndTxn were retried, the delayed original could end the next transaction, as it can in Kafka.
		opts = append(opts, kgo.MaxVersions(versions), kgo.RequestRetries(0))
	}
	return append(opts, more...)
}

// produce runs one producer until it fails or abandons a transaction. Its successor fences it.
func (w *transferWorkload) produce(ctx context.Context, flow transactionFlow, name string) {
	cl, err := w.d.dialKafka(flow.options(name)...)
	if err != nil {
		w.checker.Failf("%s: %v", name, err)
		return
	}
	defer cl.Close()
	for err == nil {
		var id int
		if id, err = w.writeTransfer(ctx, cl); err != nil || rand.IntN(30) == 0 {
			break
		}
		if err = w.endTransfer(ctx, cl, id, rand.IntN(5) > 0); err == nil {
			w.add(name, 1)
		}
	}
}

// writeTransfer writes a transfer in a new transaction. A pause lets most faults find a transaction open.
func (w *transferWorkload) writeTransfer(ctx context.Context, cl *kgo.Client) (id int, err error) {
	if err := cl.BeginTransaction(); err != nil {
		return 0, err
	}
	id = w.checker.begin()
	records := make([]*kgo.Record, transferEntries)
	for i := range records {
		records[i] = &kgo.Record{Topic: transferTopic, Partition: int32(id+i) % streamShards, Value: entryValue(id, i)}
	}
	if err := cl.ProduceSync(ctx, records[0]).FirstErr(); err != nil {
		return id, err
	}
	if err := harness.Sleep(ctx, transferPause); err != nil {
		return id, err
	}
	return id, cl.ProduceSync(ctx, records[1:]...).FirstErr()
}

func (w *transferWorkload) endTransfer(ctx context.Context, cl *kgo.Client, id int, commit bool) error {
	if !commit {
		w.checker.setState(id, transferAborted)
		return cl.EndTransaction(ctx, kgo.TryAbort)
	}
	w.checker.setState(id, transferInDoubt)
	err := cl.EndTransaction(ctx, kgo.TryCommit)
	if err == nil {
		w.checker.setState(id, transferCommitted)
	}
	return err
}

// leaveToExpire abandons a transaction whose ID is not used again, so that only its timeout can end it.
func (w *transferWorkload) leaveToExpire(ctx context.Context, flow transactionFlow) {
	name := fmt.Sprint(flow, "-expiring-", rand.Uint64())
	cl, err := w.d.dialKafka(flow.options(name, kgo.TransactionTimeout(5*transferPause))...)
	if err != nil {
		w.checker.Failf("%s: %v", name, err)
		return
	}
	defer cl.Close()
	_, _ = w.writeTransfer(ctx, cl) // a partial transfer serves as well
}

// copy runs one member of the consume-transform-produce group until it fails or abandons a transaction. The member is
// static, so that its successor need not wait for the session timeout.
func (w *transferWorkload) copy(ctx context.Context, flow transactionFlow) {
	name := fmt.Sprint(flow, "-copier")
	session, err := kgo.NewGroupTransactSession(w.d.kafkaOptions(flow.options(name,
		kgo.ConsumerGroup(copyGroup), kgo.InstanceID(name), kgo.Balancers(kgo.RangeBalancer()),
		kgo.HeartbeatInterval(250*time.Millisecond), kgo.SessionTimeout(6*time.Second), kgo.RebalanceTimeout(callTimeout),
		kgo.ConsumeTopics(transferTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(250*time.Millisecond))...)...)
	if err != nil {
		w.checker.Failf("%s: %v", name, err)
		return
	}
	defer session.Close()
	// Fence the predecessor first, because its pending offsets block the consumer.
	_, _, err = session.Client().ProducerID(ctx)
	for err == nil && harness.Sleep(ctx, transferPause) == nil {
		fetches := session.PollFetches(ctx)
		if fetches.Err() != nil || session.Begin() != nil {
			return
		}
		var copies []*kgo.Record
		fetches.EachRecord(func(r *kgo.Record) {
			copies = append(copies, &kgo.Record{Topic: copyTopic, Partition: r.Partition, Value: r.Value})
		})
		if session.ProduceSync(ctx, copies...).FirstErr() != nil || rand.IntN(50) == 0 {
			return
		}
		_, err = session.End(ctx, rand.IntN(10) > 0)
	}
}
