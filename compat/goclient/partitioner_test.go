package goclient

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

func TestDefaultProducersPutEachKeyInOneShard(t *testing.T) {
	const shards, keys, producers = 7, 50, 5
	ctx := timeoutContext(t)
	name := shared.createStream(t, streamConfig{shards: shards, kafka: map[string]*string{}})
	kafka := shared.dialKafka(t, kgo.ConsumeTopics(name))
	p := newNativeClient(t, shared).publisher(t, name, client.PublisherOptions{})
	var lines strings.Builder
	for i := range keys {
		key := fmt.Appendf(nil, "é%0*d", i, i)
		fmt.Fprintf(&lines, "%s\tv\n", key)
		must(t, p.PublishAsync(ctx, client.Record{Key: key}, nil))
		must(t, kafka.ProduceSync(ctx, &kgo.Record{Topic: name, Key: key}).FirstErr())
	}
	felix, err := harness.FelixBinary()
	must(t, err)
	for _, args := range [][]string{
		{
			"java", "-cp", harness.KafkaJars() + "/*", "org.apache.kafka.tools.ConsoleProducer", "--topic", name,
			"--bootstrap-server", shared.nodes[0].Addr(), "--property", "parse.key=true",
		},
		{felix + "ctl", "pub", name, "--protocol=native", "--key-delim", "\t", "--config", shared.devFile("felixctl.toml")},
		{felix + "ctl", "produce", name, "--key-delim", "\t", "-b", shared.nodes[0].Addr()},
	} {
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Stdin = strings.NewReader(lines.String())
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", args, err, out)
		}
	}
	shardOf := map[string]int32{}
	for n := 0; n < keys*producers; {
		for _, r := range kafka.PollFetches(ctx).Records() {
			if shard, seen := shardOf[string(r.Key)]; seen && shard != r.Partition {
				t.Errorf("key %q is in the shards %d and %d", r.Key, shard, r.Partition)
			}
			shardOf[string(r.Key)] = r.Partition
			n++
		}
		must(t, ctx.Err())
	}
	if len(shardOf) != keys {
		t.Errorf("got %d distinct keys, want %d", len(shardOf), keys)
	}
}
