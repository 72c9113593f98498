package kafkaproto

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// ElectLeaders, versions 0 to 2.
//
//	1  election types: 0 the preferred replica, 1 unclean; a top-level error
//	2  flexible
//
// A partition that already has the requested leader gets ELECTION_NOT_NEEDED. A null topic list means all the caller's
// topics. As in Kafka, the response then lists every topic but omits partitions that need no election.
//
// Differences from Kafka: leadership returns to the preferred replica by itself, a few seconds after that replica is in
// sync, once it is less than a second behind. A preferred election waits for this. An unclean election fails with
// ELIGIBLE_LEADERS_NOT_AVAILABLE.

const (
	preferredElection int8 = 0
	uncleanElection   int8 = 1
)

var (
	errElectionNotNeeded = errcode.New(errcode.ElectionNotNeeded, "the partition already has the requested leader")
	errNoPreferred       = errcode.New(errcode.PreferredLeaderNotAvailable,
		"the preferred replica is offline or not in sync; it becomes the leader when it has caught up")
	errPreferredLacksStore = errcode.New(errcode.PreferredLeaderNotAvailable,
		"the preferred replica cannot use the cluster's object store: check its tiered_storage.url")
	errElectionPending = errcode.New(errcode.QuorumTimeout, "the preferred replica has not taken over yet")
	errNoEligible      = errcode.New(errcode.EligibleLeadersNotAvailable,
		"no replica can become leader without losing records")
)

func handleElectLeaders(c *call) {
	req := c.req.(*kmsg.ElectLeadersRequest)
	resp := c.emptyResponse().(*kmsg.ElectLeadersResponse)
	resp.Topics = []kmsg.ElectLeadersResponseTopic{}
	ctx, cancel := c.adminContext(req.TimeoutMillis)
	defer cancel()
	switch denied := c.authorizeCluster(broker.ClusterAlter); {
	case denied != nil:
		resp.ErrorCode = c.errorCode(denied)
		for _, t := range req.Topics { // version 0 has no top-level error
			out := kmsg.ElectLeadersResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				out.Partitions = append(out.Partitions,
					kmsg.ElectLeadersResponseTopicPartition{Partition: p, ErrorCode: resp.ErrorCode})
			}
			resp.Topics = append(resp.Topics, out)
		}
	case req.ElectionType != preferredElection && req.ElectionType != uncleanElection:
		resp.ErrorCode = c.kindCode(errcode.InvalidRequest)
	case req.Topics == nil:
		c.electAll(ctx, req.ElectionType, resp)
	default:
		image := c.image()
		for i := range req.Topics {
			out := kmsg.NewElectLeadersResponseTopic()
			out.Topic = req.Topics[i].Topic
			t, err := c.authorizeTopic(image, out.Topic, broker.ClusterAlter)
			for _, p := range req.Topics[i].Partitions {
				outcome := err
				if err == nil {
					outcome = c.elect(ctx, image, t, p, req.ElectionType)
				}
				out.Partitions = append(out.Partitions, c.electionResult(p, outcome))
			}
			resp.Topics = append(resp.Topics, out)
		}
	}
	c.reply(resp)
}

// electAll adds a result for every topic of the caller's tenant, listing only the partitions that need an
// election.
func (c *call) electAll(ctx context.Context, kind int8, resp *kmsg.ElectLeadersResponse) {
	image := c.image()
	image.TopicsOf(c.caller().Tenant, func(t *metadata.Topic) bool {
		out := kmsg.NewElectLeadersResponseTopic()
		out.Topic, out.Partitions = topicNameOf(t), []kmsg.ElectLeadersResponseTopicPartition{}
		if out.Topic == "" || !visible(t) {
			return true
		}
		if err := c.reserve(int64(1+len(t.Partitions)) * describedPartitionBytes); err != nil {
			resp.ErrorCode = c.errorCode(err)
			return false
		}
		for p := range t.Partitions {
			if err := c.elect(ctx, image, t, int32(p), kind); errcode.Of(err) != errcode.ElectionNotNeeded {
				out.Partitions = append(out.Partitions, c.electionResult(int32(p), err))
			}
		}
		resp.Topics = append(resp.Topics, out)
		return true
	})
}

func (c *call) electionResult(partition int32, err error) kmsg.ElectLeadersResponseTopicPartition {
	out := kmsg.NewElectLeadersResponseTopicPartition()
	out.Partition = partition
	out.ErrorCode, out.ErrorMessage = c.errorFields(err)
	return out
}

// elect waits for the election of one partition, if image shows that one is needed and possible.
func (c *call) elect(ctx context.Context, image *metadata.Image, t *metadata.Topic, partition int32, kind int8) error {
	id := t.Shard(partition)
	if err := electionState(image, id, kind); !errors.Is(err, errElectionPending) {
		return err
	}
	for {
		changed := c.srv.backend.LeadershipChanged()
		switch err := electionState(c.image(), id, kind); {
		case errors.Is(err, errElectionNotNeeded):
			return nil
		case !errors.Is(err, errElectionPending):
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errElectionPending
		case <-c.srv.serving.Done():
			return errElectionPending
		}
	}
}

// electionState returns the error that describes a partition's election. It is never nil.
func electionState(image *metadata.Image, id ids.ShardID, kind int8) error {
	p := assignment(image, id)
	if p == nil {
		return errNoPartition
	}
	preferred, _ := image.Node(p.Replicas[0])
	leader, _ := image.Node(p.Leader)
	t := image.TopicByID(id.Topic)
	led := p.Leader != ids.NoBroker && leader.Live
	switch {
	case led && (kind == uncleanElection || p.Leader == p.Replicas[0]):
		return errElectionNotNeeded
	case kind == uncleanElection:
		return errNoEligible
	case led && image.LacksStore(t, preferred.Broker) && !image.LacksStore(t, p.Leader):
		return errPreferredLacksStore
	case led && preferred.Live && !preferred.Unreachable && slices.Contains(p.InSync(), preferred.Broker):
		return errElectionPending
	default:
		return errNoPreferred
	}
}
