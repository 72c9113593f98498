package testcontainers

import (
	"errors"
	"net/http"
	"testing"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// startFelix returns the Kafka address and the schema registry's URL of a new container.
func startFelix(t *testing.T) (kafka, registry string) {
	ctx := t.Context()
	c, err := testcontainers.Run(ctx, "felix",
		testcontainers.WithExposedPorts("9092/tcp", "8081/tcp"),
		testcontainers.WithWaitStrategy(wait.ForLog("running in development mode")))
	testcontainers.CleanupContainer(t, c)
	if err != nil {
		t.Fatal(err)
	}
	kafka, kafkaErr := c.PortEndpoint(ctx, "9092/tcp", "")
	registry, registryErr := c.PortEndpoint(ctx, "8081/tcp", "http")
	status, _, err := c.Exec(ctx, []string{"felixctl", "node", "advertise", kafka})
	if err := errors.Join(kafkaErr, registryErr, err); err != nil || status != 0 {
		t.Fatalf("advertise %s: exit status %d, %v", kafka, status, err)
	}
	return kafka, registry
}

func TestTwoContainersServeTheirOwnRecords(t *testing.T) {
	type node struct{ kafka, registry string }
	var nodes [2]node
	for i := range nodes {
		nodes[i].kafka, nodes[i].registry = startFelix(t)
	}
	for _, n := range nodes {
		cl, err := kgo.NewClient(kgo.SeedBrokers(n.kafka), kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic("orders"),
			kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("orders"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cl.Close)
		if err := cl.ProduceSync(t.Context(), kgo.StringRecord(n.kafka)).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if got := cl.PollFetches(t.Context()).Records(); len(got) != 1 || string(got[0].Value) != n.kafka {
			t.Errorf("got %v from %s", got, n.kafka)
		}
		resp, err := http.Get(n.registry + "/subjects")
		if err != nil {
			t.Fatal(err)
		}
		if err := resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK {
			t.Errorf("the registry returned %s, %v", resp.Status, err)
		}
	}
}
