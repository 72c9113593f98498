package raw_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// randomTopicNames returns valid and invalid names. No two differ only in '.' and '_', which collide in Kafka.
func randomTopicNames(d *comparison) []string {
	names := map[string]string{}
	for len(names) < 60 {
		var b strings.Builder
		for range d.IntN(5) {
			b.WriteString(pick(d, ".", ".", ".", "_", "__", "-", "a", "Z9", "default", "default.", "shop."))
			if d.oneIn(20) {
				b.WriteString(pick(d, " ", "/", "*", "$system", "é", "\x00", ":"))
			}
		}
		name := b.String()
		if d.oneIn(4) {
			padding := strings.Repeat("n", pick(d, 128, 140, 249, 250)-len(name))
			name = pick(d, name+padding, padding+name)
		}
		names[strings.ReplaceAll(name, ".", "_")] = name
	}
	return slices.Sorted(maps.Values(names))
}

// compareTopicNames creates, lists, uses and deletes topics with random names, and compares Felix's responses with
// Kafka's.
func compareTopicNames(d *comparison) {
	names := randomTopicNames(d)
	for _, name := range names {
		d.compare(fmt.Sprintf("describe and create %q", name), func(c *client) string {
			return c.topicSummary(name) + "; " +
				codeName(do[*kmsg.CreateTopicsResponse](c, createRequest(name, 1, 1)).Topics[0].ErrorCode)
		})
	}
	d.awaitKafkaMetadata()
	d.compare("list topics", func(c *client) string {
		var listed []string
		for _, t := range c.metadata(12).Topics {
			if slices.Contains(names, *t.Topic) {
				listed = append(listed, *t.Topic)
			}
		}
		slices.Sort(listed)
		return fmt.Sprint(listed)
	})
	for _, name := range names {
		d.compare(fmt.Sprintf("use and delete %q", name), func(c *client) string {
			values := ""
			if c.produce(name, 0, valueBatch(name)).ErrorCode == 0 {
				values = c.storedValues(name, 0)
			}
			return values + "; " + c.topicSummary(name) + "; " + codeName(c.deleteTopic(name).ErrorCode)
		})
	}
}

// topicSummary describes a topic's partitions, offsets and config overrides, with the error code of each request.
func (c *client) topicSummary(topic string) string {
	m := c.metadata(12, topic).Topics[0]
	out := []string{fmt.Sprintf("metadata %d", m.ErrorCode)}
	for p := range int32(len(m.Partitions) + 1) {
		start, end := c.listOffsets(7, topic, p, -2), c.listOffsets(7, topic, p, -1)
		out = append(out, fmt.Sprintf("offsets %d [%d, %d)", end.ErrorCode, start.Offset, end.Offset))
	}
	code, configs := c.topicConfigs(topic)
	out = append(out, fmt.Sprintf("configs %d", code))
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		if configs[name].Source == kmsg.ConfigSourceDynamicTopicConfig {
			out = append(out, name+"="+stringOrNull(configs[name].Value))
		}
	}
	return strings.Join(out, ", ")
}

// configValues holds valid, borderline and invalid values for each config type.
var configValues = map[kmsg.ConfigType][]string{
	kmsg.ConfigTypeBoolean: {"true", "false", "FALSE", " false ", "1"},
	kmsg.ConfigTypeString:  {"gzip", "GZIP", " lz4", "none", "producer", "CreateTime", "LogAppendTime"},
	kmsg.ConfigTypeInt:     {"-2", "-1", "0", "1", "+3", "04", " 9 ", "18", "23", "1048575", "1048576", "2147483648"},
	kmsg.ConfigTypeLong: {
		"-3", "-2", "-1", "0", "1", "+70000", " 060000", "1.0", "1e3", "9223372036854775807", "9223372036854775808",
	},
	kmsg.ConfigTypeDouble: {"0", "1", ".25", "0.50", "1e-2", "1.1", "-0.1"},
	kmsg.ConfigTypeList: {
		"compact", "delete", "compact,delete", "delete, compact", "delete,delete", "Compact", "*", "0:1", "0:1,1:1",
	},
}

// knownConfigDifference reports whether ch appends an empty value, which only Kafka rejects, or names a config
// of Kafka 4.4 that Felix does not know.
func knownConfigDifference(ch configChange) bool {
	switch ch.key {
	case "max.decompressed.message.bytes", "remote.copy.lag.bytes", "remote.copy.lag.ms":
		return true
	}
	return ch.op == 2 && ch.value == ""
}

// compareConfigChanges sends random valid and invalid topic configs, and compares Felix's responses with Kafka's.
func compareConfigChanges(d *comparison) {
	topic := d.newTopic()
	_, known := d.kafka.topicConfigs(topic)
	keys := append(slices.Sorted(maps.Keys(known)), "cleanup.policy", "cleanup.policy", "no.such",
		"message.format.version", "message.downconversion.enable", "message.timestamp.difference.max.ms")
	for step := 0; step < 400 && !d.t.Failed(); step++ {
		changes := make([]configChange, pick(d, 1, 1, 1, 2, 3))
		for i := range changes {
			key := pick(d, keys...)
			value := pick(d, slices.Concat(configValues[known[key].ConfigType], []string{"", "x"})...)
			changes[i] = configChange{op: pick[int8](d, 0, 0, 0, 0, 0, 1, 2, 3), key: key, value: value}
		}
		if slices.ContainsFunc(changes, knownConfigDifference) {
			continue
		}
		what := fmt.Sprintf("config changes %+v", changes)
		switch {
		case d.oneIn(8):
			d.change(what, func(c *client) int16 { return c.alterTopicConfigs(topic, false, changes...) })
			d.compare("after "+what, func(c *client) string { return c.topicSummary(topic) })
		case d.oneIn(3):
			req := createRequest(topic+"-new", 1, 1)
			req.ValidateOnly = true
			for _, ch := range changes {
				withConfig(ch.key, ch.value)(req)
			}
			d.compare("create with "+what, func(c *client) string {
				return codeName(do[*kmsg.CreateTopicsResponse](c, req).Topics[0].ErrorCode)
			})
		default:
			d.compare("validate "+what, func(c *client) string {
				return codeName(c.alterTopicConfigs(topic, true, changes...))
			})
		}
	}
}

// compareAdminSequence creates, changes, uses and deletes two topics and a group in random order.
func compareAdminSequence(d *comparison) {
	topics := []string{d.newTopic(), uniqueName(d.t)}
	group := newGroupAt(d.t, d.kafka)
	d.felix.awaitCoordinator(group)
	for step := 0; step < 150 && !d.t.Failed(); step++ {
		topic := pick(d, topics...)
		if d.oneIn(3) {
			compareTopicChange(d, topic)
		} else {
			comparePartitionRequest(d, topic, group)
		}
		d.compare(fmt.Sprintf("state after step %d", step), func(c *client) string { return c.topicSummary(topic) })
	}
}

// compareTopicChange randomly creates, deletes, reconfigures or adds partitions to topic on both servers, and compares
// the error codes.
func compareTopicChange(d *comparison, topic string) {
	count, validateOnly := pick[int32](d, -2, -1, 0, 1, 2, 2, 3, 4), d.oneIn(6)
	switch d.IntN(10) {
	case 0:
		d.change("delete topic", func(c *client) int16 { return c.deleteTopic(topic).ErrorCode })
	case 1:
		change := configChange{key: "cleanup.policy", value: pick(d, "compact", "delete", "compact,delete", "")}
		d.change(fmt.Sprintf("alter %+v", change), func(c *client) int16 {
			return c.alterTopicConfigs(topic, validateOnly, change)
		})
	case 2, 3, 4:
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.Version, req.TimeoutMillis, req.ValidateOnly = int16(d.IntN(4)), 10000, validateOnly
		req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: count}}
		d.change(fmt.Sprintf("CreatePartitions %+v", req), func(c *client) int16 {
			return do[*kmsg.CreatePartitionsResponse](c, req).Topics[0].ErrorCode
		})
	default:
		req := createRequest(topic, count, pick[int16](d, 1, 1, 1, -1, -1, 0, 2, -2))
		req.Version, req.ValidateOnly = int16(2+d.IntN(6)), validateOnly
		d.change(fmt.Sprintf("CreateTopics %+v", req), func(c *client) int16 {
			return do[*kmsg.CreateTopicsResponse](c, req).Topics[0].ErrorCode
		})
	}
}

// comparePartitionRequest sends both servers one random produce, fetch, DeleteRecords or group offset request, and
// compares the results.
func comparePartitionRequest(d *comparison, topic, group string) {
	partition, offset := pick[int32](d, 0, 0, 0, 0, 1, 3, -1), d.Int64N(9)-2
	request := pick(d, "Produce", "Produce", "Fetch", "DeleteRecords", "OffsetCommit", "OffsetFetch")
	d.compare(fmt.Sprintf("%s, partition %d, offset %d", request, partition, offset), func(c *client) string {
		switch request {
		case "Produce":
			p := c.produce(topic, partition, valueBatch("a", "b"))
			return fmt.Sprint(p.ErrorCode, p.BaseOffset)
		case "Fetch":
			p := c.fetch(topic, partition, offset)
			return fmt.Sprint(p.ErrorCode, len(p.RecordBatches) > 0)
		case "DeleteRecords":
			return fmt.Sprint(c.deleteRecords(topic, partition, offset))
		case "OffsetCommit":
			return codeNames(c.commit(commitRequest(8, group, topic, map[int32]int64{partition: offset}))...)
		default:
			return formatOffsets(c.offsetFetch(c.offsetFetchRequest(8, group, topic, partition)))
		}
	})
}
