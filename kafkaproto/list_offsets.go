package kafkaproto

import (
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// ListOffsets, versions 1 to 11.
//
//	1   one offset and timestamp per partition (version 0 had a list)
//	2   isolation level
//	4   leader epochs, in the request (checked) and in the response
//	5   OFFSET_NOT_AVAILABLE instead of LEADER_NOT_AVAILABLE
//	7   timestamp -3: the record with the largest timestamp (KIP-734)
//	8   -4: the earliest offset on local storage (KIP-405)
//	9   -5: the latest offset in tiered storage (KIP-1005)
//	10  timeout_ms, ignored
//	11  -6: the earliest offset not yet uploaded (KIP-1023)
//
// There is no tiered storage, so -4 returns the log start offset, and -5 and -6 return -1. If no record is at or after
// the timestamp, the offset and timestamp are -1 with no error.
//
// A follower responds only to debuggingReplicaID, and its latest offset is its log end offset.
//
// Differences from Kafka: the leader ignores the replica ID, and treats every caller as a consumer.

// debuggingReplicaID is the replica ID of tools that compare replicas. It requires no additional permission.
const debuggingReplicaID = -2

// Special timestamp values in a ListOffsets request.
const (
	tsLatest          int64 = -1
	tsEarliest        int64 = -2
	tsMax             int64 = -3
	tsEarliestLocal   int64 = -4
	tsLatestTiered    int64 = -5
	tsEarliestPending int64 = -6
)

// timestampMinVersion maps each special timestamp to the first ListOffsets version that supports it.
var timestampMinVersion = map[int64]int16{
	tsLatest: 1, tsEarliest: 1, tsMax: 7, tsEarliestLocal: 8, tsLatestTiered: 9, tsEarliestPending: 11,
}

var (
	errDuplicatePartition = errcode.New(errcode.InvalidRequest, "duplicate partition in request")
	errTimestamp          = errcode.New(errcode.UnsupportedVersion,
		"the special timestamp is not supported in this request version")
)

type partitionKey struct {
	topic     string
	partition int32
}

func handleListOffsets(c *call) {
	req := c.req.(*kmsg.ListOffsetsRequest)
	resp := c.emptyResponse().(*kmsg.ListOffsetsResponse)
	image := c.image()
	seen := keyCounts[partitionKey]{}
	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			seen.add(partitionKey{req.Topics[i].Topic, req.Topics[i].Partitions[j].Partition})
		}
	}
	var unconfirmed []unconfirmedOffset
	resp.Topics = make([]kmsg.ListOffsetsResponseTopic, 0, len(req.Topics))
	for i := range req.Topics {
		requested := &req.Topics[i]
		t, topicErr := c.authorizeTopic(image, requested.Topic, broker.TopicDescribe)
		out := kmsg.NewListOffsetsResponseTopic()
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, 0, len(requested.Partitions))
		for j := range requested.Partitions {
			p := &requested.Partitions[j]
			var s replicaView
			found, err := noOffset, topicErr
			switch {
			case seen.repeated(partitionKey{requested.Topic, p.Partition}):
				err = errDuplicatePartition
			case err == nil:
				if s, err = c.shardToList(t, p, req.ReplicaID); err == nil {
					found, err = c.listOffset(s, p, req.IsolationLevel == 1)
				}
			}
			out.Partitions = append(out.Partitions, c.listOffsetResult(p.Partition, found, err))
			// An outdated log start offset is harmless, because retention can advance it at any time. Consumers can
			// therefore start to read the committed records of a shard that has lost its majority.
			earliest := p.Timestamp == tsEarliest || p.Timestamp == tsEarliestLocal
			if leader, leads := s.(confirmer); leads && err == nil && !earliest && !leader.Confirmed() {
				unconfirmed = append(unconfirmed, unconfirmedOffset{shard: leader, result: &out.Partitions[j]})
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	if len(unconfirmed) > 0 {
		c.confirmOffsets(unconfirmed)
	}
	c.reply(resp)
}

// unconfirmedOffset is a ListOffsets result from a shard that another node may already lead.
type unconfirmedOffset struct {
	shard  confirmer
	result *kmsg.ListOffsetsResponseTopicPartition
	err    error
}

// maxConcurrentConfirms limits the goroutines of one ListOffsets request.
const maxConcurrentConfirms = 64

// confirmOffsets replaces the results of a deposed leader with errors, so that offsets never go back (KIP-207).
func (c *call) confirmOffsets(offsets []unconfirmedOffset) {
	ctx, cancel := c.confirmContext()
	defer cancel()
	for chunk := range slices.Chunk(offsets, maxConcurrentConfirms) {
		var wg sync.WaitGroup
		for i := range chunk {
			wg.Go(func() { chunk[i].err = chunk[i].shard.Confirm(ctx) })
		}
		wg.Wait()
	}
	for _, o := range offsets {
		if o.err != nil {
			*o.result = c.listOffsetResult(o.result.Partition, noOffset, o.err)
		}
	}
}

// noOffset is the ListOffsets result for an error or when no record matches.
var noOffset = broker.TimeOffset{Offset: ids.NoOffset, Timestamp: -1, Epoch: ids.NoEpoch}

func (c *call) listOffsetResult(
	partition int32, found broker.TimeOffset, err error,
) kmsg.ListOffsetsResponseTopicPartition {
	out := kmsg.NewListOffsetsResponseTopicPartition()
	out.Partition = partition
	if err != nil {
		found = noOffset
		out.ErrorCode = c.errorCode(err)
	}
	out.Offset, out.Timestamp, out.LeaderEpoch = int64(found.Offset), found.Timestamp, int32(found.Epoch)
	return out
}

// shardToList validates p and returns its shard.
func (c *call) shardToList(
	t *metadata.Topic, p *kmsg.ListOffsetsRequestTopicPartition, replica int32,
) (replicaView, error) {
	if since, special := timestampMinVersion[p.Timestamp]; p.Timestamp < 0 && (!special || c.version < since) {
		return nil, errTimestamp
	}
	if replica == debuggingReplicaID {
		return c.lookupReplica(t, p.Partition, ids.LeaderEpoch(p.CurrentLeaderEpoch))
	}
	return c.lookupShard(t, p.Partition, ids.LeaderEpoch(p.CurrentLeaderEpoch))
}

func (c *call) listOffset(
	s replicaView, p *kmsg.ListOffsetsRequestTopicPartition, committed bool,
) (broker.TimeOffset, error) {
	b := s.Bounds()
	visible := func(found broker.TimeOffset, ok bool, err error) (broker.TimeOffset, error) {
		return orNoOffset(found, ok && (!committed || found.Offset < s.Bounds().LastStable), err)
	}
	switch p.Timestamp {
	case tsLatest:
		end := b.HighWatermark
		if committed {
			end = b.LastStable
		}
		return broker.TimeOffset{Offset: end, Timestamp: -1, Epoch: b.Epoch}, nil
	case tsEarliest, tsEarliestLocal:
		epoch := s.EpochAt(b.Start)
		if b.Start == b.End {
			epoch = b.Epoch // the log is empty, so its first record will have the current epoch
		}
		return broker.TimeOffset{Offset: b.Start, Timestamp: -1, Epoch: epoch}, nil
	case tsLatestTiered, tsEarliestPending:
		return noOffset, nil
	case tsMax:
		return visible(s.MaxTimestamp(c.context()))
	default:
		return visible(s.OffsetForTime(c.context(), p.Timestamp))
	}
}

// orNoOffset returns found, or noOffset if the lookup failed or matched no record.
func orNoOffset(found broker.TimeOffset, ok bool, err error) (broker.TimeOffset, error) {
	if err != nil || !ok {
		return noOffset, err
	}
	return found, nil
}
