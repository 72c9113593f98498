package kafka

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestFailedJobSearchIsNotMerelyIncomplete(t *testing.T) {
	fail := func(key kmsg.Key, err *kerr.Error) func(*kfake.Cluster) {
		return func(c *kfake.Cluster) { c.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: err, Count: -1}) }
	}
	for name, tc := range map[string]struct {
		inject     func(*kfake.Cluster)
		incomplete bool
	}{
		"slow":          {func(*kfake.Cluster) {}, true},
		"denied":        {fail(kmsg.Fetch, kerr.TopicAuthorizationFailed), true},
		"failed lookup": {fail(kmsg.ListOffsets, kerr.LeaderNotAvailable), false},
		"failed fetch":  {fail(kmsg.Fetch, kerr.KafkaStorageError), false},
		"silent fetch": {func(c *kfake.Cluster) {
			c.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) { return nil, nil, true })
		}, false},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			n := memnet.Of(t)
			n.SetLatency(300 * time.Millisecond)
			const partitions = 20
			cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, "t"),
				kfake.ListenFn(func(protocol, addr string) (net.Listener, error) { return n.Listen(t.Context(), protocol, addr) }))
			defer cluster.Close()
			c, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.Dialer(n.DialContext),
				kgo.RecordPartitioner(kgo.ManualPartitioner()))
			testutil.Must(t, err)
			defer c.Close()
			for p := range int32(partitions) {
				testutil.Must(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p}).FirstErr())
			}
			tc.inject(cluster)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			stream := &apitypes.Stream{Durable: true, Shards: partitions}
			_, err = RetentionChange{}.JobsAtRisk(ctx, New(c), "t", stream, nil, time.Now().Add(JobSearchTime))
			if err == nil || errors.Is(err, ErrSearchIncomplete) != tc.incomplete {
				t.Errorf("got %v, want an error with incomplete=%t", err, tc.incomplete)
			}
		})
	}
}
