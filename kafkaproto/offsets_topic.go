package kafkaproto

import (
	"context"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// __consumer_offsets is a read-only view of the groups topic, which all tenants share. Each read converts the stored
// records to Kafka's format and omits those that OffsetFetch or DescribeGroups would not show to the caller. Offsets
// are preserved, so omitted records look as if compaction had removed them.
//
// Some lag monitors, such as kminion, wait until they have received a record at the offset before the end offset.
// Every batch therefore has a record at its last offset: a placeholder, if the stored record is omitted or missing.

// maxOffsetsReadBytes limits the stored bytes that one read converts.
const maxOffsetsReadBytes = 128 << 10

// placeholderKey is the key of an offset commit with an empty group and topic. A placeholder is its tombstone, which
// monitors decode without a warning, unlike an unknown record type. It deletes nothing, because no topic has that name.
var placeholderKey = (&kmsg.OffsetCommitKey{Version: 1}).AppendTo(nil)

// maxPlaceholderBytes is the size of a placeholder with the longest timestamp and offset deltas.
const maxPlaceholderBytes = 30

var errDuplicateOffsetsPartition = errcode.New(errcode.InvalidRequest,
	"duplicate partition of "+metadata.GroupsKafkaName)

// offsetsView is one partition of __consumer_offsets as one caller sees it.
type offsetsView struct {
	shard
	srv    *Server
	caller Caller
}

// openOffsetsView opens a partition of __consumer_offsets, filtered to the records that the caller may see. A fetch
// may open each partition only once, because the response size does not limit the work spent on omitted records.
func (f *fetchOp) openOffsetsView(c *call, p *fetchPart) (shard, error) {
	sh, err := c.openShard(f.image.TopicByID(metadata.GroupsTopicID), p.index, p.epoch)
	if err != nil {
		return nil, err
	}
	if f.offsetsViews[p.index] {
		return nil, errDuplicateOffsetsPartition
	}
	f.offsetsViews[p.index] = true
	return &offsetsView{shard: sh, srv: f.srv, caller: *c.caller()}, nil
}

// Read implements shardReader. It returns at most one batch. The batch spans all the stored batches that were read,
// so the consumer always advances.
func (v *offsetsView) Read(
	ctx context.Context, from ids.Offset, maxBytes int, firstWhole bool, dst []broker.Chunk,
) ([]broker.Chunk, int, error) {
	chunks, _, err := v.shard.Read(ctx, from, min(maxBytes, maxOffsetsReadBytes), firstWhole, nil)
	var stored []byte
	for _, c := range chunks {
		stored = append(stored, c.Data...)
		c.Ref.Release()
	}
	if err != nil || len(stored) == 0 {
		return dst, 0, err
	}
	batch, err := v.convertBatches(stored, maxBytes)
	if err != nil || len(batch) > maxBytes && !firstWhole {
		return dst, 0, err
	}
	return append(dst, broker.Chunk{Data: batch, Ref: buf.Wrap(batch)}), len(batch), nil
}

// convertedBatch is a batch under construction. data starts with space for the header.
type convertedBatch struct {
	recordbatch.Header
	data []byte
	next int64 // offset after the last record in data
}

func (b *convertedBatch) appendRecord(offset, timestamp int64, key, value []byte) (err error) {
	b.RecordCount++
	if b.RecordCount == 1 {
		b.BaseTimestamp = timestamp
	}
	b.MaxTimestamp, b.next = max(b.MaxTimestamp, timestamp), offset+1
	b.data, err = recordbatch.AppendRecord(b.data, timestamp-b.BaseTimestamp, int32(offset-b.BaseOffset),
		key, value, nil)
	return err
}

// convertBatches merges the first stored batch, and as many more as fit in maxBytes, into one batch in Kafka's format.
func (v *offsetsView) convertBatches(stored []byte, maxBytes int) ([]byte, error) {
	first, err := recordbatch.ParseHeader(stored)
	if err != nil {
		return nil, err
	}
	out := convertedBatch{Header: first, data: make([]byte, recordbatch.HeaderSize)}
	out.Attributes, out.RecordCount = 0, 0
	out.BaseTimestamp, out.MaxTimestamp = recordbatch.NoTimestamp, recordbatch.NoTimestamp
	for len(stored) > 0 {
		h, batch, rest, err := recordbatch.Next(stored)
		if err != nil {
			return nil, err
		}
		if h.LeaderEpoch != first.LeaderEpoch || h.LastOffset()-first.BaseOffset >= math.MaxInt32 {
			break
		}
		extended := out
		if err := v.appendBatch(&extended, h, batch); err != nil {
			return nil, err
		}
		if len(extended.data)+maxPlaceholderBytes > maxBytes && h.BaseOffset != first.BaseOffset {
			break
		}
		out, stored = extended, rest
	}
	if out.next != out.NextOffset() {
		// The stored timestamp would reveal when another tenant wrote the record.
		if err := out.appendRecord(out.LastOffset(), v.srv.opts.Now().UnixMilli(), placeholderKey, nil); err != nil {
			return nil, err
		}
	}
	out.Length = int32(len(out.data) - recordbatch.LengthEnd)
	recordbatch.AppendHeader(out.data[:0], out.Header)
	recordbatch.UpdateCRC(out.data)
	return out.data, nil
}

// appendBatch adds the records of a stored batch that the caller may see to out. The coordinator never compresses.
func (v *offsetsView) appendBatch(out *convertedBatch, h recordbatch.Header, batch []byte) error {
	out.LastOffsetDelta = int32(h.LastOffset() - out.BaseOffset)
	it := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
	for it.Next() {
		r := &it.Record
		change, err := groups.ParseChange(r.Key, r.Value)
		if err != nil {
			return err
		}
		if change.Opaque {
			continue
		}
		key, value := v.encodeChange(&change)
		if key == nil {
			continue
		}
		if err := out.appendRecord(r.Offset, r.Timestamp, key, value); err != nil {
			return err
		}
	}
	return it.Err()
}

// encodeChange returns Kafka's record for c, or a nil key if the caller may not see it. Values use version 3, the
// newest that lag monitors commonly decode.
func (v *offsetsView) encodeChange(c *groups.Change) (key, value []byte) {
	caller := &v.caller
	if c.Key.Tenant != caller.Tenant || c.Key.Incarnation != caller.Incarnation ||
		!caller.AllowedGroup(broker.GroupConsume, c.Key.Group) {
		return nil, nil
	}
	if c.Topic.IsZero() {
		return (&kmsg.GroupMetadataKey{Version: 2, Group: c.Key.Group}).AppendTo(nil), encodeGroupValue(c.Group)
	}
	// Use the latest image, because the topic may have been created while the fetch was waiting.
	t := v.srv.topicByID(v.srv.backend.Image(), caller.Tenant, c.Topic)
	if t == nil || !caller.Allowed(broker.StreamSubscribe, t.Namespace, t.Name) {
		return nil, nil
	}
	if o := c.Offset; o != nil {
		value = (&kmsg.OffsetCommitValue{
			Version: 3, Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata, CommitTimestamp: o.CommittedAt,
		}).AppendTo(nil)
	}
	k := kmsg.OffsetCommitKey{Version: 1, Group: c.Key.Group, Topic: topicNameOf(t), Partition: c.Partition}
	return k.AppendTo(nil), value
}

func encodeGroupValue(g *groups.StoredGroup) []byte {
	if g == nil {
		return nil
	}
	out := kmsg.GroupMetadataValue{
		Version: 3, ProtocolType: g.ProtocolType, Generation: g.Generation, Protocol: nullable(g.Protocol),
		Leader: nullable(g.Leader), CurrentStateTimestamp: g.ChangedAt,
	}
	for i := range g.Members {
		m := &g.Members[i]
		out.Members = append(out.Members, kmsg.GroupMetadataValueMember{
			MemberID: m.ID, InstanceID: nullable(m.InstanceID), ClientID: m.ClientID, ClientHost: m.ClientHost,
			RebalanceTimeoutMillis: m.RebalanceTimeoutMs, SessionTimeoutMillis: m.SessionTimeoutMs,
			Subscription: m.Subscription, Assignment: m.Assignment,
		})
	}
	return out.AppendTo(nil)
}
