package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
)

func TestQueueStateIsOfferedWithItsFormat(t *testing.T) {
	h := newBrokerHarness(t, nil)
	h.createTopics(1, "jobs")
	got := describeConfigs(t, h, 4, kmsg.ConfigResourceTypeTopic, "jobs", false, metadata.ConfigQueueState)
	if len(got.Configs) != 1 {
		t.Errorf("got %+v, want the format", got)
	}
}
