package integration

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

func TestGroupPageFollowsItsCoordinator(t *testing.T) {
	cluster := servertest.StartCluster(t, 3)
	cluster.Nodes[0].CreateStream("orders", 1)
	admin := must[*kadm.Client](t)(kadm.NewOptClient(kgo.SeedBrokers(cluster.KafkaAddrs()...)))
	defer admin.Close()
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, 0, -1)
	testutil.Eventually(t, "the group exists", func() bool { return admin.CommitAllOffsets(t.Context(), "g", offsets) == nil })
	id := admin.FindGroupCoordinators(t.Context(), "g")["g"].NodeID
	coordinator := cluster.Node(fmt.Sprint("node-", id))
	b := signInByLink(t, cluster.Nodes[(slices.Index(cluster.Nodes, coordinator)+1)%3])

	b.await("/groups/g", fmt.Sprintf("%s</strong> <small>broker %d", coordinator.ID(), id))
	coordinator.Kill()
	b.await("/groups/g", "Coordinator", "orders")
}

func TestShareGroupPagesShowTopicsAndLag(t *testing.T) {
	node := servertest.Start(t)
	jobs := node.CreateStream("jobs", 1)
	publishValues(t, node, "jobs", []byte("a"), []byte("b"), []byte("c"))
	queue := connect(t, node).Queue(jobs, "g")
	claimed := must[[]client.Job](t)(queue.Poll(t.Context(), 0, client.PollOptions{MaxJobs: 2}))
	if err := queue.Ack(t.Context(), claimed[1]); err != nil { // the position stays at 0
		t.Fatal(err)
	}
	conn := must[*kgo.Client](t)(kgo.NewClient(kgo.SeedBrokers(node.Addrs().Kafka)))
	defer conn.Close()
	join := kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "worker-1", SubscribedTopicNames: []string{"jobs"}}
	must[*kmsg.ShareGroupHeartbeatResponse](t)(join.RequestWith(t.Context(), conn))

	b := signInByLink(t, node)
	b.await("/groups", "<td>share</td>", ">jobs</a>", `<td class="num">2</td>`)
	b.await("/groups/g", "worker-1", ">jobs</a>", "Total lag</span><strong>2<", "/queues/open?group=g&amp;stream=jobs")

	secret := createUser(t, node, "viewer", "kafka.describe:kafka-group:default/*")
	// The user may not describe the group's topic.
	signIn(t, node, "viewer", secret).get("/groups/g").want(http.StatusForbidden)
}

func TestStreamsGroupPageShowsItsTasksOrWhyItWaits(t *testing.T) {
	node := servertest.Start(t)
	conn, join := testcluster.DialKafka(t, []string{node.Addrs().Kafka}), testcluster.StreamsJoin("g", "<a>", "orders")
	testcluster.AwaitStreams(t, conn, join, func(*kmsg.StreamsGroupHeartbeatResponse) bool { return true })
	b := signInByLink(t, node)
	b.await("/groups", "<td>streams</td>", "NotReady")
	b.await("/groups/g", "because source topics are missing: orders", ">g-changelog</a>")

	node.CreateStream("orders", 2)
	testcluster.AwaitStreams(t, conn, join, testcluster.HasTasks)
	b.await("/groups/g", "process-&lt;a&gt;", "queries:7070", ">0_0-1<", "no commit").without("has no tasks")

	secret := createUser(t, node, "viewer", "kafka.describe:kafka-group:default/*", "kafka.describe:kafka-topic:default/orders")
	viewer := signIn(t, node, "viewer", secret)
	viewer.await("/groups", "<td>streams</td>", "Stable")
	viewer.await("/groups/g", "may not describe all of its topics").without("g-changelog")
}

func TestPagesMarkAnUnavailablePartition(t *testing.T) {
	testutil.Slow(t)
	cluster := servertest.StartCluster(t, 3)
	admin := must[*kadm.Client](t)(kadm.NewOptClient(kgo.SeedBrokers(cluster.KafkaAddrs()...)))
	defer admin.Close()
	must[kadm.CreateTopicResponse](t)(admin.CreateTopic(t.Context(), 3, 1, nil, "orders"))
	producer := must[*kgo.Client](t)(kgo.NewClient(kgo.SeedBrokers(cluster.KafkaAddrs()...), kgo.TransactionalID("open"),
		kgo.RecordPartitioner(kgo.ManualPartitioner())))
	defer producer.Close()
	testutil.Must(t, producer.BeginTransaction())
	var offsets kadm.Offsets
	for p := range int32(3) {
		offsets.AddOffset("orders", p, 0, -1)
		produceRecords(t, producer, &kgo.Record{Topic: "orders", Partition: p})
	}
	testutil.Eventually(t, "the group exists", func() bool { return admin.CommitAllOffsets(t.Context(), "g", offsets) == nil })
	b := signInByLink(t, cluster.Nodes[0])
	b.await("/transactions", "Blocked partitions").without("may be missing")

	cluster.Nodes[2].Kill()
	b.await("/streams/default/orders/consumers", "a partition is unavailable")
	b.await("/transactions", "Blocked partitions", "Some blocked partitions may be missing")
	b.await("/groups?sort=lag", ">orders</a>", "some lag is unknown")
}
