package kafkaproto

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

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
//	10  timeout_ms, for lookups in tiered storage
//	11  -6: the earliest offset not yet uploaded (KIP-1023)
//
// For a topic that is not tiered, -4 returns the log start offset, and -5 and -6 return -1. If no record is at or after
// the timestamp, the offset and timestamp are -1 with no error.
//
// A follower responds only to debuggingReplicaID, and its latest offset is its log end offset.
//
// Differences from Kafka: the leader ignores the replica ID, and treats every caller as a consumer.

// debuggingReplicaID is the replica ID of tools that compare replicas. It requires no additional permission.
const debuggingReplicaID = -2

// defaultSearchTimeout is below the default request timeout of clients, so that they get an error and not a disconnect.
const defaultSearchTimeout = 25 * time.Second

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
	errSearchTimeout      = errcode.New(errcode.QuorumTimeout, "the object store has not responded in time")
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
	var searches []tieredSearch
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
			found, err, postponed := noOffset, topicErr, false
			switch {
			case seen.repeated(partitionKey{requested.Topic, p.Partition}):
				err = errDuplicatePartition
			case err == nil:
				s, err = c.shardToList(t, p, req.ReplicaID)
				postponed = err == nil && t.Tiered() && (p.Timestamp >= 0 || p.Timestamp == tsMax)
				if err == nil && !postponed {
					found, err = listOffset(c.context(), s, p, req.IsolationLevel == 1)
				}
			}
			out.Partitions = append(out.Partitions, c.listOffsetResult(p.Partition, found, err))
			if postponed {
				searches = append(searches, tieredSearch{shard: s, request: p, result: &out.Partitions[j]})
				continue
			}
			// An outdated log start offset is harmless, because retention can advance it at any time. Consumers can
			// therefore start to read the committed records of a shard that has lost its majority.
			earliest := p.Timestamp == tsEarliest || p.Timestamp == tsEarliestLocal
			if leader, leads := s.(confirmer); leads && err == nil && !earliest && !leader.Confirmed() {
				unconfirmed = append(unconfirmed, unconfirmedOffset{shard: leader, result: &out.Partitions[j]})
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	if len(searches) > 0 {
		unconfirmed = append(unconfirmed, c.searchTiers(req, searches)...)
	}
	if len(unconfirmed) > 0 {
		c.confirmOffsets(unconfirmed)
	}
	c.reply(resp)
}

// tieredSearch is a lookup by timestamp that may wait for the object store.
type tieredSearch struct {
	shard   replicaView
	request *kmsg.ListOffsetsRequestTopicPartition
	result  *kmsg.ListOffsetsResponseTopicPartition
	found   broker.TimeOffset
	err     error
}

// searchTiers runs the searches concurrently, and returns the results that need a confirmation. The downloads outlast a
// timeout, so a retry gets further.
func (c *call) searchTiers(req *kmsg.ListOffsetsRequest, searches []tieredSearch) (unconfirmed []unconfirmedOffset) {
	timeout := defaultSearchTimeout
	if c.version >= 10 && req.TimeoutMillis > 0 {
		timeout = min(time.Duration(req.TimeoutMillis)*time.Millisecond, maxAdminTimeout)
	}
	ctx, cancel := context.WithTimeout(c.context(), timeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(maxConcurrentConfirms)
	for i := range searches {
		g.Go(func() error {
			s := &searches[i]
			if s.found, s.err = listOffset(ctx, s.shard, s.request, req.IsolationLevel == 1); s.err != nil && ctx.Err() != nil {
				s.err = errSearchTimeout
			}
			return nil
		})
	}
	_ = g.Wait() // the errors are in the searches
	for _, s := range searches {
		*s.result = c.listOffsetResult(s.request.Partition, s.found, s.err)
		if leader, leads := s.shard.(confirmer); leads && s.err == nil && !leader.Confirmed() {
			unconfirmed = append(unconfirmed, unconfirmedOffset{shard: leader, result: s.result})
		}
	}
	return unconfirmed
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

func listOffset(
	ctx context.Context, s replicaView, p *kmsg.ListOffsetsRequestTopicPartition, committed bool,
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
	case tsEarliest:
		return offsetWithEpoch(s, b, b.Start), nil
	case tsEarliestLocal:
		return offsetWithEpoch(s, b, b.LocalStart), nil
	case tsLatestTiered, tsEarliestPending:
		found := uploadOffset(s, b, p.Timestamp)
		return visible(found, found.Offset < b.HighWatermark, nil) // Kafka filters these like a lookup by time
	case tsMax:
		return visible(s.MaxTimestamp(ctx))
	default:
		return visible(s.OffsetForTime(ctx, p.Timestamp))
	}
}

func offsetWithEpoch(s replicaView, b broker.Bounds, offset ids.Offset) broker.TimeOffset {
	epoch := s.EpochAt(offset)
	if offset >= b.End {
		epoch = b.Epoch // the next record will have the current epoch
	}
	return broker.TimeOffset{Offset: offset, Timestamp: -1, Epoch: epoch}
}

// uploadOffset returns the result for tsLatestTiered or tsEarliestPending.
func uploadOffset(s replicaView, b broker.Bounds, timestamp int64) broker.TimeOffset {
	leader, ok := s.(broker.Reader)
	if !ok || !leader.Topic().Tiered() { // only the leader reports uploads
		return noOffset
	}
	switch end, uploaded := leader.UploadedEnd(); {
	case timestamp == tsEarliestPending:
		return offsetWithEpoch(s, b, max(end, b.Start))
	case uploaded:
		return offsetWithEpoch(s, b, end-1)
	default:
		return noOffset
	}
}

// orNoOffset returns found, or noOffset if the lookup failed or matched no record.
func orNoOffset(found broker.TimeOffset, ok bool, err error) (broker.TimeOffset, error) {
	if err != nil || !ok {
		return noOffset, err
	}
	return found, nil
}
