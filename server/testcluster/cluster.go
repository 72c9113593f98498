package testcluster

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/server/servertest"
)

// Start starts a standalone node if nodes is 1, and otherwise a cluster.
func Start(t *testing.T, nodes int, options ...servertest.Option) *servertest.Cluster {
	t.Helper()
	if nodes == 1 {
		return &servertest.Cluster{Nodes: []*servertest.Server{servertest.Start(t, options...)}}
	}
	return servertest.StartCluster(t, nodes, options...)
}

// DialKafka returns a client that sends each record to the partition that it names, and is closed when the test ends.
// Under memnet.Test it uses the test's network.
func DialKafka(t *testing.T, addrs []string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	defaults := []kgo.Opt{
		kgo.SeedBrokers(addrs...), kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}
	if network := memnet.Of(t); network != nil {
		defaults = append(defaults, kgo.Dialer(network.DialContext))
	}
	c, err := kgo.NewClient(append(defaults, opts...)...)
	testutil.Must(t, err)
	t.Cleanup(c.Close)
	return c
}

// ProduceAs writes one record to partition 0 with the given producer ID and sequence number, and returns its offset.
func ProduceAs(t *testing.T, c *kgo.Client, topic string, producer recordbatch.Producer, value string) (offset int64) {
	t.Helper()
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{Producer: &producer})
	b.Append(time.Now().UnixMilli(), nil, []byte(value))
	batch, err := b.Build()
	testutil.Must(t, err)
	testutil.Within(t, time.Minute, func() error {
		topics, err := kadm.NewClient(c).ListTopics(t.Context(), topic)
		if err != nil {
			return err
		}
		req := &kmsg.ProduceRequest{TimeoutMillis: 5000, Topics: []kmsg.ProduceRequestTopic{{
			Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}},
		}}}
		resp, err := req.RequestWith(t.Context(), c.Broker(int(topics[topic].Partitions[0].Leader)))
		if err != nil {
			return err
		}
		offset = resp.Topics[0].Partitions[0].BaseOffset
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return offset
}
