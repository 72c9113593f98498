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

// handlePublishOnce appends each record unless the shard remembers its ID.
func (pub *publisher) handlePublishOnce(m *wire.PublishOnce) error {
	r := publishRequest{
		id: m.RequestID, format: ackOnce, tenant: []byte(m.TenantID), namespace: []byte(m.Namespace),
		stream: []byte(m.Stream), shard: m.Shard, expected: ids.NoOffset, whole: true, hasHeaders: true, once: m,
	}
	if err := r.addOnceRecords(m); err != nil {
		return pub.rejectPublish(&r, err)
	}
	return pub.publish(&r)
}

// addOnceRecords validates the records of m, and gives each the header with its ID.
func (r *publishRequest) addOnceRecords(m *wire.PublishOnce) error {
	switch {
	case len(m.IDs) == 0 || len(m.IDs) != len(m.Records):
		return invalidRequest("ids and records must have one entry for each record, and not be empty")
	case len(m.IDs) > 1 && !m.Shard.Set: // otherwise a record could be stored where its repeat does not look
		return invalidRequest("several records require a shard")
	}
	encoded := make([][]byte, len(m.IDs))
	r.recordIDs = make([]broker.RecordID, len(m.IDs))
	for i, id := range m.IDs {
		if err := broker.ValidateRecordID(string(id)); err != nil {
			return err
		}
		record, fault := wire.ParseRecord(m.Records[i])
		if fault == wire.FaultNone {
			isID := func(h wire.RecordHeader) bool { return h.Key == broker.RecordIDHeader }
			record.Headers = append(slices.DeleteFunc(record.Headers, isID),
				wire.RecordHeader{Key: broker.RecordIDHeader, Value: id})
			fault = record.CheckLimits()
		}
		if fault != wire.FaultNone {
			return &requestError{code: wire.CodeInvalidRequest, reason: fault.String(), message: fault.Text()}
		}
		if !m.Shard.Set {
			r.key = record.Key
		}
		r.recordBytes += record.Size()
		encoded[i], r.recordIDs[i] = record.Encode(), broker.NewRecordID(string(id), record.Key, record.Value)
	}
	r.payloads = wire.MakePayloads(encoded...)
	return nil
}

// partitionOfOnce returns the partition for a publish_once with the given key. The HTTP API chooses the same one.
func partitionOfOnce(t *metadata.Topic, m *wire.PublishOnce, key []byte) (int32, error) {
	if err := broker.RequireRecordIDs(t); err != nil {
		return 0, err
	}
	switch {
	case m.Shards.Set && int64(m.Shards.Value) < int64(len(t.Partitions)):
		// A client with the current number would send its repeat to another shard.
		return 0, errMoreShards
	case m.Shard.Set:
		return choosePartition(t, m.Shard, key)
	case key == nil:
		return broker.PartitionOfID(t, string(m.IDs[0])), nil
	default:
		return broker.PartitionOfKey(t, key), nil
	}
}

// onceResponse returns the response to a publish_once that the broker has completed without an error.
func (pub *publisher) onceResponse(p *pendingPublish) wire.Message {
	ok := &wire.PublishOnceOK{
		RequestID: p.id, Shard: uint32(p.Shard.ID().Partition), Results: make([]wire.OnceResult, len(p.Outcomes)),
	}
	for i, o := range p.Outcomes {
		if o.Err != nil {
			ok.Results[i].Failure = wire.Some(pub.st.failure(o.Err))
		} else {
			ok.Results[i] = wire.OnceResult{Offset: uint64(o.Offset), Duplicate: o.Duplicate}
		}
	}
	return ok
}
