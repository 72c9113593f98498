package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// ElectLeaders, versions 0 to 2.
//
//	1  election types: 0 the preferred replica, 1 unclean; a top-level error
//	2  flexible
//
// A partition that already has the requested leader gets ELECTION_NOT_NEEDED. A null topic list means all the caller's
// topics. As in Kafka, the response then lists every topic but omits partitions that need no election.
//
// Differences from Kafka: only the controller elects leaders, so a needed election fails with
// PREFERRED_LEADER_NOT_AVAILABLE, or ELIGIBLE_LEADERS_NOT_AVAILABLE if it is unclean. The request requires
// stream.manage on each topic instead of a cluster permission.

const (
	preferredElection int8 = 0
	uncleanElection   int8 = 1
)

var (
	errElectionNotNeeded = errcode.New(errcode.ElectionNotNeeded, "the partition already has the requested leader")
	errNoPreferred       = errcode.New(errcode.PreferredLeaderNotAvailable,
		"the controller elects leaders and will elect the preferred replica when it is eligible")
	errNoEligible = errcode.New(errcode.EligibleLeadersNotAvailable,
		"no replica can become leader without losing records")
)

func handleElectLeaders(c *call) {
	req := c.req.(*kmsg.ElectLeadersRequest)
	resp := c.emptyResponse().(*kmsg.ElectLeadersResponse)
	resp.Topics = []kmsg.ElectLeadersResponseTopic{}
	switch {
	case !c.caller().Authenticated():
		resp.ErrorCode = c.errorCode(errUnauthenticated)
	case req.ElectionType != preferredElection && req.ElectionType != uncleanElection:
		resp.ErrorCode = c.kindCode(errcode.InvalidRequest)
	case req.Topics == nil:
		c.electAll(req.ElectionType, resp)
	default:
		image := c.image()
		for i := range req.Topics {
			out := kmsg.NewElectLeadersResponseTopic()
			out.Topic = req.Topics[i].Topic
			t, err := c.authorizeTopic(image, out.Topic, broker.StreamManage)
			for _, p := range req.Topics[i].Partitions {
				outcome := err
				if err == nil {
					outcome = electionError(image, t, p, req.ElectionType)
				}
				out.Partitions = append(out.Partitions, c.electionResult(p, outcome))
			}
			resp.Topics = append(resp.Topics, out)
		}
	}
	c.reply(resp)
}

// electAll adds a result for every topic that the caller may manage, listing only the partitions that need an
// election.
func (c *call) electAll(kind int8, resp *kmsg.ElectLeadersResponse) {
	image := c.image()
	image.TopicsOf(c.caller().Tenant, func(t *cluster.Topic) bool {
		out := kmsg.NewElectLeadersResponseTopic()
		out.Topic, out.Partitions = c.srv.names.nameOf(t), []kmsg.ElectLeadersResponseTopicPartition{}
		if out.Topic == "" || !visible(t) || !c.caller().Allowed(broker.StreamManage, t.Namespace, t.Name) {
			return true
		}
		for p := range t.Partitions {
			if err := electionError(image, t, int32(p), kind); errcode.Of(err) != errcode.ElectionNotNeeded {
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

// electionError returns the error to report for one partition. It is never nil, because clients cannot trigger
// elections.
func electionError(image *cluster.Image, t *cluster.Topic, partition int32, kind int8) error {
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return errNoPartition
	}
	p := &t.Partitions[partition]
	leader, _ := image.Node(p.Leader)
	led := p.Leader != ids.NoBroker && leader.Live
	switch {
	case led && (kind == uncleanElection || p.Leader == p.Replicas[0]):
		return errElectionNotNeeded
	case kind == uncleanElection:
		return errNoEligible
	default:
		return errNoPreferred
	}
}
