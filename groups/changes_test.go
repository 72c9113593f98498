package groups

import (
	"testing"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/ids"
)

func FuzzParseChange(f *testing.F) {
	k := Key{Tenant: "t", Incarnation: 3, Group: "g"}
	f.Add(appendGroupKey(nil, k), appendGroupValue(nil, &groupRecord{Generation: 1}))
	f.Add(appendOffsetKey(nil, k, ids.TopicID{1}, 2), appendOffsetValue(nil, &offset{offset: 7}))
	member := &consumer.Member{Assigned: consumer.Partitions{{Partition: 1}}}
	f.Add(appendMemberKey(nil, kindConsumer, k, "m"), encodeConsumerMember(member))
	f.Add(appendMemberKey(nil, kindConsumer, k, ""), encodeConsumerHeader(consumer.Header{Epoch: 2}))
	f.Add(appendTxnOffsetKey(nil, k, ids.TopicID{1}, 2, 24), appendTxnOffsetValue(nil, new(txnProducer), new(offset)))
	env := &roster.Env{Topic: func(string) (roster.Topic, bool) { return roster.Topic{Partitions: 4}, true }}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		// These decoders must not panic either.
		_, _ = parseConsumerHeader(value)
		_, _ = parseConsumerMember("m", value)
		parseOwnership(env, value)
		parseAssignment(env, value)
		if c, err := ParseChange(key, value); err == nil && value != nil && !c.Opaque &&
			(c.Offset == nil) == (c.Group == nil) {
			t.Errorf("got %+v, want either an offset or a group", c)
		}
	})
}
