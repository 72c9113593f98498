package slowlink

import (
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// mirrorOverLink mirrors the topic t, and waits until the target has count records.
func mirrorOverLink(t *testing.T, source, target kafkaCluster, count int) {
	t.Helper()
	limit(t, source.Addrs("kafka")...)
	target.felixctl("", "mirror", "create", "m", "--from", source.Bootstrap())
	client, start := target.client(), time.Now()
	for countRecords(t.Context(), client, "t") < count {
		if time.Since(start) > 2*time.Minute {
			t.Fatalf("the mirror has not caught up:\n%s", target.felixctl("", "mirror", "describe", "m"))
		}
		must(t, harness.Sleep(t.Context(), time.Second))
	}
	t.Logf("copied %d records in %v", count, time.Since(start).Round(time.Second))
}

// Six fetchers share the link, so each gets 1.2 MB in the 30 seconds that a request may take without progress.
func TestMirrorOfThreeNodesSharesLink(t *testing.T) {
	isolate(t, func() {
		source := startKafkaCluster(t, 1)
		source.fill("t", 6, 600, 20_000)
		mirrorOverLink(t, source, startKafkaCluster(t, 3), 600)
	})
}

func TestMirrorCopiesOneLargeBatch(t *testing.T) {
	isolate(t, func() {
		source := startKafkaCluster(t, 1)
		source.fill("t", 1, 1, 9_000_000) // 36 seconds
		mirrorOverLink(t, source, startKafkaCluster(t, 1), 1)
	})
}
