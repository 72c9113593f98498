package felixproto

import (
	"slices"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var errMoreShards = &requestError{
	code: wire.CodeShardUnavailable, reason: wire.ReasonShardsAdded,
	message: "shards were added to the stream: look up their number, and choose the shard again",
}

// handlePublishOnce appends a record unless the shard remembers its ID.
func (pub *publisher) handlePublishOnce(m *wire.PublishOnce) error {
	r := publishRequest{
		id: m.RequestID, format: ackOnce, tenant: []byte(m.TenantID), namespace: []byte(m.Namespace),
		stream: []byte(m.Stream), shard: m.Shard, expected: ids.NoOffset, whole: true, hasHeaders: true, once: m,
	}
	if err := broker.ValidateRecordID(string(m.ID)); err != nil {
		return pub.rejectPublish(&r, err)
	}
	record, fault := wire.ParseRecord(m.Record)
	if fault == wire.FaultNone {
		isID := func(h wire.RecordHeader) bool { return h.Key == broker.RecordIDHeader }
		record.Headers = append(slices.DeleteFunc(record.Headers, isID),
			wire.RecordHeader{Key: broker.RecordIDHeader, Value: m.ID})
		fault = record.CheckLimits()
	}
	if fault != wire.FaultNone {
		return pub.rejectPublish(&r,
			&requestError{code: wire.CodeInvalidRequest, reason: fault.String(), message: fault.Text()})
	}
	r.key, r.recordBytes, r.payloads = record.Key, record.Size(), wire.MakePayloads(record.Encode())
	r.recordIDs = []broker.RecordID{broker.NewRecordID(string(m.ID), record.Key, record.Value)}
	return pub.publish(&r)
}

// partitionOfOnce returns the partition for a publish_once with the given key. The HTTP API chooses the same one.
func partitionOfOnce(image *metadata.Image, t *metadata.Topic, m *wire.PublishOnce, key []byte) (int32, error) {
	if err := broker.RequireRecordIDs(image, t); err != nil {
		return 0, err
	}
	switch {
	case m.Shards.Set && int64(m.Shards.Value) < int64(len(t.Partitions)):
		// A client with the current number would send its repeat to another shard.
		return 0, errMoreShards
	case m.Shard.Set:
		return choosePartition(t, m.Shard, key)
	case key == nil:
		return broker.PartitionOfID(t, string(m.ID)), nil
	default:
		return broker.PartitionOfKey(t, key), nil
	}
}

// onceResponse returns the response to a publish_once that the broker has completed without an error.
func (pub *publisher) onceResponse(p *pendingPublish) wire.Message {
	o := p.Outcomes[0]
	if o.Err != nil {
		return pub.st.errorResponse(o.Err)
	}
	return &wire.PublishOnceOK{
		RequestID: p.id, Shard: uint32(p.Shard.ID().Partition), Offset: uint64(o.Offset), Duplicate: o.Duplicate,
	}
}
