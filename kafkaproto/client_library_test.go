package kafkaproto

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
)

func TestLibraryIsRecognisedByItsSoftwareName(t *testing.T) {
	for name, want := range map[string]clientLibrary{
		"librdkafka": librdkafka, "node-rdkafka": librdkafka, "confluent-kafka-python": librdkafka, "rskafka": rskafka,
		"apache-kafka-java": otherLibrary, "kgo": otherLibrary, "": otherLibrary,
	} {
		if got := libraryByName(name); got != want {
			t.Errorf("%q: got %d, want %d", name, got, want)
		}
	}
}

// Kafka sends the throttle time to rskafka too, which then stores the batch again.
func TestRskafkaIsThrottledWithoutAThrottleTime(t *testing.T) {
	for name, wantThrottleTime := range map[string]bool{"rskafka": false, "apache-kafka-java": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newPipeHarness(t, broker.PublishQuotas{}, nil)
				c := h.pipe()
				h.createTopics(1, "a")
				if got := alterQuotas(c, false, quotaEdit{"client-id=test", producerRate, 1000}); got != "0" {
					t.Fatal(got)
				}
				c.roundTrip(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: name, ClientSoftwareVersion: "1"})
				began := time.Now()
				for want := range int64(3) {
					req := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, 2000)))
					resp := c.roundTrip(req).(*kmsg.ProduceResponse)
					p := resp.Topics[0].Partitions[0]
					if p.ErrorCode != 0 || p.BaseOffset != want || (resp.ThrottleMillis > 0) != wantThrottleTime {
						t.Errorf("batch %d: got %+v with a throttle time of %d ms", want, p, resp.ThrottleMillis)
					}
				}
				// The third batch is read once the quota has covered the others, apart from a burst of one second.
				if took := time.Since(began); took < 3*time.Second {
					t.Errorf("6,000 bytes took %v under a quota of 1,000 bytes per second", took)
				}
			})
		})
	}
}
