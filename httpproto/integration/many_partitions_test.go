package integration

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/server/testcluster"
)

// fewestAllocations returns the least that one of 20 calls of f allocates, which leaves out the node's background work.
// It counts for the whole process, so its test must not be parallel.
func fewestAllocations(f func()) int {
	fewest := math.MaxInt
	for range 20 {
		var before, after runtime.MemStats
		synctest.Wait()
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		fewest = min(fewest, int(after.Mallocs-before.Mallocs))
	}
	return fewest
}

func TestClaimDoesNotPollIdlePartitions(t *testing.T) {
	const partitions = 64
	memnet.Test(t, func(t *testing.T) {
		c := newHTTPCluster(t, testcluster.Start(t, 1))
		cost := map[int32]int{}
		for _, n := range []int32{1, partitions} {
			topic := fmt.Sprint("t", n)
			c.createTopic(topic, n)
			claim := func() { c.via[0].Expect(200, `"jobs":[]`, "POST /topics/"+topic+"/queues/q/claim", "{}") }
			cost[n] = fewestAllocations(claim)
		}
		// A poll allocates at least its Poller.
		if extra := float64(cost[partitions]-cost[1]) / partitions; extra >= 1 {
			t.Errorf("%.1f allocations for each idle partition", extra)
		}
	})
}

func TestShareFetchOpensOnlyThePartitionsThatItNeeds(t *testing.T) {
	const partitions = 64
	memnet.Test(t, func(t *testing.T) {
		c := newHTTPCluster(t, testcluster.Start(t, 1))
		cl := c.kafka(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		cost := map[int32]int{}
		for _, n := range []int32{1, partitions} {
			topic, err := kadm.NewClient(cl).CreateTopic(t.Context(), n, -1, nil, fmt.Sprint("t", n))
			c.must(err)
			req := kmsg.NewPtrShareFetchRequest()
			req.GroupID, req.MemberID, req.MaxRecords, req.MaxBytes, req.ShareAcquireMode = &topic.Topic, new("m"), 1, 1<<20, 1
			req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topic.ID}}
			for p := range n {
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
			}
			fetch := func() *kmsg.ShareFetchResponse {
				resp, err := req.RequestWith(t.Context(), cl.SeedBrokers()[0])
				c.must(err)
				req.Topics = nil
				req.ShareSessionEpoch++
				return resp
			}
			fetch()
			for range partitions {
				c.must(cl.ProduceSync(t.Context(), &kgo.Record{Topic: topic.Topic}).FirstErr())
			}
			cost[n] = fewestAllocations(func() {
				if resp := fetch(); len(resp.Topics) != 1 || len(resp.Topics[0].Partitions[0].AcquiredRecords) != 1 {
					t.Fatalf("got %+v, want one job", resp)
				}
			})
		}
		if extra := float64(cost[partitions]-cost[1]) / partitions; extra >= 1 {
			t.Errorf("%.1f allocations for each partition of the session", extra)
		}
	})
}

func TestShareFetchStartsTheQueueOfAPartitionThatARequestWithoutRecordsHasAdded(t *testing.T) {
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		cl := c.kafka()
		topic, err := kadm.NewClient(cl).CreateTopic(t.Context(), 4, -1, nil, "t")
		c.must(err)
		req := kmsg.NewPtrShareFetchRequest()
		req.GroupID, req.MemberID, req.MaxBytes, req.ShareAcquireMode = new("q"), new("m"), 1<<20, 1
		fetch := func(maxRecords int32, added ...int32) (acquired int) {
			req.MaxRecords, req.Topics = maxRecords, []kmsg.ShareFetchRequestTopic{{TopicID: topic.ID}}
			for _, p := range added {
				req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
			}
			resp, err := req.RequestWith(t.Context(), cl.SeedBrokers()[0])
			c.must(err)
			req.ShareSessionEpoch++
			for _, topic := range resp.Topics {
				for _, p := range topic.Partitions {
					acquired += len(p.AcquiredRecords)
				}
			}
			return acquired
		}
		other, err := kadm.NewClient(cl).CreateTopic(t.Context(), 1, -1, nil, "added")
		c.must(err)
		fetch(1, 0, 1, 2, 3)
		c.via[0].Expect(200, "", "POST /topics/t/batch", `{"records":[{"partition":0,"value":null},{"partition":1,"value":null},{"partition":2,"value":null},{"partition":3,"value":null}]}`)
		fetch(1) // the next turn is that of a busy partition, in either order of the topics
		topic = other
		fetch(0, 0)
		fetch(1)
		c.via[0].Expect(200, "", "POST /topics/added/records", "")
		if got := fetch(10); got != 3 {
			t.Errorf("got %d jobs, want the two that were left and the new one", got)
		}
	})
}
