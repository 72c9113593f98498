package raw_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

const (
	invalidConfig = "INVALID_CONFIG (40)"
	tieredOffsets = "ListOffsets -2, -4, -5 and -6"
)

var _ = register(
	Case{ID: "tiered.no-store", What: "create a tiered topic on a server without a store", Want: invalidConfig},
	Case{
		ID:   "tiered.compact",
		What: "create a tiered topic with cleanup.policy compact; with compact,delete; change a tiered topic to compact",
		Want: invalidConfig + "; " + invalidConfig + "; " + invalidConfig,
	},
	Case{
		ID:   "tiered.local-ms",
		What: "retention.ms 1000 with local.retention.ms 1001; -1; 1000; -2",
		Want: invalidConfig + "; " + invalidConfig + "; 0; 0",
	},
	Case{
		ID:   "tiered.local-bytes",
		What: "retention.bytes 1000 with local.retention.bytes 1001; -1; 1000; -2",
		Want: invalidConfig + "; " + invalidConfig + "; 0; 0",
	},
	Case{ID: "tiered.local-unlimited", What: "unlimited retention with both local limits 1000; both -1", Want: "0; 0"},
	Case{
		ID:   "tiered.copy-disabled",
		What: "remote.log.copy.disable with a lower local.retention.ms; a lower local.retention.bytes; equal limits; -2",
		Want: invalidConfig + "; " + invalidConfig + "; 0; 0",
	},
	Case{ID: "tiered.empty", What: tieredOffsets + " of a new tiered partition", Want: "0 0 -1 -1"},
	Case{ID: "tiered.offsets", What: tieredOffsets + " with 40 records, 30 of them only in the store", Want: "0 30 29 30"},
	Case{
		ID:   "tiered.fetch",
		What: "Fetch at offset 0 of that partition: error, log start offset and high watermark; all its records",
		Want: "0, 0, 40; 40 in order",
	},
	Case{
		ID:   "tiered.delete-records",
		What: "DeleteRecords at 15: error and low watermark; " + tieredOffsets,
		Want: "0, 15; 15 30 29 30",
	},
	Case{
		ID:   "tiered.fetch-deleted",
		What: "then Fetch at 14; at 15: error, log start offset and high watermark",
		Want: "OFFSET_OUT_OF_RANGE (1); 0, 15, 40",
	},
	Case{
		ID:   "tiered.switch-off",
		What: "switch tiering off without remote.log.delete.on.disable; with it; " + tieredOffsets,
		Want: invalidConfig + "; 0; 30 30 -1 -1",
	},
)

// startTieredServer starts a server of the kind under test that keeps tiered records in a directory.
func startTieredServer(t *testing.T) harness.Server {
	t.Helper()
	store := t.TempDir()
	if server.Kind() == harness.Felix {
		return startFelix(t, harness.Options{FelixEnv: []string{"FELIX_TIERED_STORAGE_URL=file://" + store}})
	}
	const plugin = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"
	kafka, err := harness.NewKafka(harness.Options{KafkaProperties: map[string]string{
		"remote.log.storage.system.enable":                         "true",
		"remote.log.storage.manager.class.name":                    plugin,
		"remote.log.storage.manager.class.path":                    filepath.Join(harness.KafkaJars(), "tiered", "*"),
		"remote.log.manager.task.interval.ms":                      "200",
		"remote.log.metadata.manager.listener.name":                "PLAINTEXT",
		"rlmm.config.remote.log.metadata.topic.num.partitions":     "1",
		"rlmm.config.remote.log.metadata.topic.replication.factor": "1",
		"rlmm.config.remote.log.metadata.topic.min.isr":            "1",
		"rsm.config.dir": store,
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := kafka.Stop(); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), setupTimeout)
	defer cancel()
	if err := kafka.Start(ctx); err != nil {
		t.Fatal(err)
	}
	return kafka
}

// tryCreateTiered creates one tiered topic for each list of space-separated configs, and returns the error codes.
func (c *client) tryCreateTiered(variants ...string) string {
	c.t.Helper()
	var codes []int16
	for _, configs := range variants {
		created := c.tryCreateTopic(uniqueName(c.t), 1, 1, func(req *kmsg.CreateTopicsRequest) {
			for config := range strings.FieldsSeq("remote.storage.enable=true " + configs) {
				key, value, _ := strings.Cut(config, "=")
				withConfig(key, value)(req)
			}
		})
		codes = append(codes, created.ErrorCode)
	}
	return codeNames(codes...)
}

// tieredOffsets returns the log start, the local start, the last uploaded offset and the next offset to upload.
func (c *client) tieredOffsets(topic string) string {
	c.t.Helper()
	var out []string
	for _, timestamp := range []int64{-2, -4, -5, -6} {
		if p := c.listOffsets(11, topic, 0, timestamp); p.ErrorCode != 0 {
			out = append(out, codeName(p.ErrorCode))
		} else {
			out = append(out, fmt.Sprint(p.Offset))
		}
	}
	return strings.Join(out, " ")
}

// fetchBounds fetches at offset and returns the error code, or on success also the log start and the high watermark.
func (c *client) fetchBounds(topic string, offset int64) string {
	c.t.Helper()
	var p kmsg.FetchResponseTopicPartition
	// Both servers may respond without records while they read from the store. Felix then omits the partition.
	await(c.t, "records or an error", func() bool {
		resp := do[*kmsg.FetchResponse](c, fetchRequest(topic, 0, offset))
		if len(resp.Topics) == 0 && resp.ThrottleMillis > 0 {
			return false
		}
		p = resp.Topics[0].Partitions[0]
		return p.ErrorCode != 0 || len(p.RecordBatches) > 0
	})
	if p.ErrorCode != 0 {
		return codeName(p.ErrorCode)
	}
	return fmt.Sprintf("0, %d, %d", p.LogStartOffset, p.HighWatermark)
}

func TestTieringRequiresStore(t *testing.T) {
	expect(t, "tiered.no-store", dial(t).tryCreateTiered(""))
}

func TestTieredStorage(t *testing.T) {
	addr := startTieredServer(t).Addr()
	t.Run("ConfigRules", func(t *testing.T) { testTieredConfigRules(t, dialAddr(t, addr)) })
	t.Run("Offsets", func(t *testing.T) { testTieredOffsets(t, dialAddr(t, addr)) })
}

func testTieredConfigRules(t *testing.T, c *client) {
	topic := c.newTopic(1, "remote.storage.enable=true")
	expect(t, "tiered.compact", c.tryCreateTiered("cleanup.policy=compact", "cleanup.policy=compact,delete")+"; "+
		codeName(c.alterTopicConfigs(topic, false, configChange{key: "cleanup.policy", value: "compact"})))
	for _, unit := range []string{"ms", "bytes"} {
		limits := fmt.Sprintf("retention.%s=1000 local.retention.%[1]s=", unit)
		expect(t, "tiered.local-"+unit, c.tryCreateTiered(limits+"1001", limits+"-1", limits+"1000", limits+"-2"))
	}
	const unlimited = "retention.ms=-1 retention.bytes=-1 "
	expect(t, "tiered.local-unlimited", c.tryCreateTiered(unlimited+"local.retention.ms=1000 local.retention.bytes=1000",
		unlimited+"local.retention.ms=-1 local.retention.bytes=-1"))
	const disabled = "remote.log.copy.disable=true retention.ms=1000 retention.bytes=1000 "
	expect(t, "tiered.copy-disabled", c.tryCreateTiered(disabled+"local.retention.ms=999",
		disabled+"local.retention.bytes=999", disabled+"local.retention.ms=1000 local.retention.bytes=1000", disabled))
}

func testTieredOffsets(t *testing.T, c *client) {
	// A segment holds one batch of ten records. The local limit is a little less than that, so it keeps only the last.
	const recordBytes = 60_000
	topic := c.newTopic(1, "remote.storage.enable=true", "segment.bytes=1048576", "local.retention.bytes=500000")
	expect(t, "tiered.empty", c.tieredOffsets(topic))
	value := func(offset int) string { return fmt.Sprintf("%*d", recordBytes, offset) }
	for base := 0; base < 40; base += 10 {
		var values []string
		for i := range 10 {
			values = append(values, value(base+i))
		}
		c.mustProduce(topic, 0, valueBatch(values...))
	}
	await(t, "the local start to rise", func() bool { return c.listOffsets(8, topic, 0, -4).Offset >= 30 })
	expect(t, "tiered.offsets", c.tieredOffsets(topic))

	bounds := c.fetchBounds(topic, 0)
	var inOrder int
	await(t, "all records", func() bool {
		c.fetchBounds(topic, int64(inOrder)) // waits for the download
		for _, r := range c.fetchRecords(topic, 0, int64(inOrder)) {
			if r.Offset != int64(inOrder) || string(r.Value) != value(inOrder) {
				t.Fatalf("record %d has offset %d and value %s", inOrder, r.Offset, strings.TrimSpace(string(r.Value)))
			}
			inOrder++
		}
		return inOrder >= 40
	})
	expect(t, "tiered.fetch", fmt.Sprintf("%s; %d in order", bounds, inOrder))

	code, low := c.deleteRecords(topic, 0, 15)
	expect(t, "tiered.delete-records", fmt.Sprintf("%s, %d; %s", codeName(code), low, c.tieredOffsets(topic)))
	expect(t, "tiered.fetch-deleted", c.fetchBounds(topic, 14)+"; "+c.fetchBounds(topic, 15))

	off := configChange{key: "remote.storage.enable", value: "false"}
	codes := codeNames(c.alterTopicConfigs(topic, false, off),
		c.alterTopicConfigs(topic, false, off, configChange{key: "remote.log.delete.on.disable", value: "true"}))
	await(t, "the log start to rise", func() bool { return c.mustListOffset(topic, 0, -2) > 15 })
	expect(t, "tiered.switch-off", codes+"; "+c.tieredOffsets(topic))
}
