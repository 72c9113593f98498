package raw_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

var (
	differentialSeed  = flag.Uint64("seed", 1, "first seed of the differential tests")
	differentialSeeds = flag.Uint64("seeds", 1, "number of seeds that the differential tests run")
)

// TestDifferential sends the same seeded random requests to Felix and Apache Kafka and compares the responses. Error
// messages are not compared. The generators avoid the differences listed in docs/reference/kafka-compatibility.md.
func TestDifferential(t *testing.T) {
	kafka, felix := referenceKafka(t), startFelix(t, harness.Options{})
	for seed := *differentialSeed; seed < *differentialSeed+*differentialSeeds; seed++ {
		for i, s := range []struct {
			name string
			run  func(*comparison)
		}{
			{"names", compareTopicNames},
			{"configs", compareConfigChanges},
			{"batches", compareBatches},
			{"admin", compareAdminSequence},
		} {
			t.Run(fmt.Sprintf("%s/seed=%d", s.name, seed), func(t *testing.T) {
				d := &comparison{
					t: t, Rand: rand.New(rand.NewPCG(seed, uint64(i))),
					felix: dialAddr(t, felix.Addr()), kafka: dialAddr(t, kafka.Addr()),
				}
				d.marker = d.kafka.newTopic(1)
				s.run(d)
			})
		}
	}
}

// referenceKafka returns the shared server if it is Kafka, and otherwise starts Kafka for the test.
func referenceKafka(t *testing.T) harness.Server {
	t.Helper()
	if server.Kind() == harness.Kafka {
		return server
	}
	kafka, err := harness.NewKafka(harness.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := kafka.Stop(); err != nil {
			t.Errorf("stop Kafka: %v", err)
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	if err := kafka.Start(ctx); err != nil {
		t.Fatal(err)
	}
	return kafka
}

// comparison runs each step against both servers. Steps must not draw random numbers, because they run twice.
type comparison struct {
	*rand.Rand
	t            *testing.T
	felix, kafka *client
	marker       string // Kafka topic that awaitKafkaMetadata modifies
	markerValue  int
}

func pick[T any](d *comparison, choices ...T) T { return choices[d.IntN(len(choices))] }

// oneIn returns true with probability 1/n.
func (d *comparison) oneIn(n int) bool { return d.IntN(n) == 0 }

// compare fails the test unless step has the same result on both servers. It returns Kafka's result.
func (d *comparison) compare(what string, step func(*client) string) string {
	d.t.Helper()
	got, want := step(d.felix), step(d.kafka)
	if got != want {
		d.t.Errorf("%s\nFelix: %s\nKafka: %s", what, got, want)
	}
	return want
}

// change is like compare for a metadata change that returns an error code. It waits for the change to take effect.
func (d *comparison) change(what string, step func(*client) int16) {
	d.t.Helper()
	if d.compare(what, func(c *client) string { return codeName(step(c)) }) == "0" {
		d.awaitKafkaMetadata()
	}
}

// awaitKafkaMetadata waits until Kafka's broker has applied all earlier metadata changes. It changes a config of a
// marker topic and waits to read the new value. It does so twice, because the broker makes changes visible before it
// has finished acting on them.
func (d *comparison) awaitKafkaMetadata() {
	for range 2 {
		d.markerValue++
		change := configChange{key: "retention.bytes", value: strconv.Itoa(d.markerValue)}
		if code := d.kafka.alterTopicConfigs(d.marker, false, change); code != 0 {
			d.t.Fatalf("alter the marker topic: %s", codeName(code))
		}
		await(d.t, "Kafka to apply its metadata", func() bool {
			_, configs := d.kafka.topicConfigs(d.marker, change.key)
			return stringOrNull(configs[change.key].Value) == change.value
		})
	}
}

// newTopic creates the same single-partition topic on both servers.
func (d *comparison) newTopic(configs ...string) string {
	topic := d.kafka.newTopic(1, configs...)
	d.felix.createTopic(topic, 1, configs...)
	return topic
}
