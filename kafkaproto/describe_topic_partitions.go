package kafkaproto

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// DescribeTopicPartitions, version 0 (KIP-966).
//
// Topics are sorted by name and paginated with a cursor, at most 2,000 partitions per response. An empty topic list
// means all topics that the caller may describe. The eligible leader replicas list is always empty, because Felix uses
// its own rule to promote followers.

const maxDescribedPartitions = 2000

var errCursor = errcode.New(errcode.InvalidRequest, "the cursor must name a partition of a requested topic")

func handleDescribeTopicPartitions(c *call) {
	req := c.req.(*kmsg.DescribeTopicPartitionsRequest)
	resp := c.emptyResponse().(*kmsg.DescribeTopicPartitionsResponse)
	resp.Topics = []kmsg.DescribeTopicPartitionsResponseTopic{}
	d := topicPageBuilder{c: c, image: c.image(), resp: resp}
	d.remaining = max(1, min(int(req.ResponsePartitionLimit), maxDescribedPartitions))
	names := d.names(req)
	var from int32
	if cur := req.Cursor; cur != nil {
		i, found := slices.BinarySearch(names, cur.Topic)
		// A listing of all topics continues after the cursor's topic if that has been deleted.
		if notRequested := len(req.Topics) > 0 && !found; notRequested || cur.Partition < 0 {
			d.rejectCursor(names)
			c.reply(resp)
			return
		}
		names = names[i:]
		if found {
			from = cur.Partition
		}
	}
	for _, name := range names {
		if !d.addTopic(name, from) {
			break
		}
		from = 0
	}
	c.reply(resp)
}

// topicPageBuilder builds one page of a DescribeTopicPartitions response.
type topicPageBuilder struct {
	c         *call
	image     *metadata.Image
	resp      *kmsg.DescribeTopicPartitionsResponse
	remaining int // partitions that still fit in the response
}

// names returns the sorted, distinct names of the topics to describe.
func (d *topicPageBuilder) names(req *kmsg.DescribeTopicPartitionsRequest) []string {
	var names []string
	for i := range req.Topics {
		names = append(names, req.Topics[i].Topic)
	}
	if caller := d.c.caller(); len(req.Topics) == 0 && caller.Authenticated() {
		d.c.srv.eachTopic(d.image, caller.Tenant, func(name string, t *metadata.Topic) {
			if mayDescribe(caller, t.Namespace, t.Name) {
				names = append(names, name)
			}
		})
	}
	slices.SortFunc(names, strings.Compare)
	return slices.Compact(names)
}

// rejectCursor reports an invalid cursor on every topic, because the response has no top-level error code.
func (d *topicPageBuilder) rejectCursor(names []string) {
	for _, name := range names {
		d.resp.Topics = append(d.resp.Topics, d.errorResult(name, errCursor))
	}
}

func (d *topicPageBuilder) errorResult(name string, err error) kmsg.DescribeTopicPartitionsResponseTopic {
	out := kmsg.NewDescribeTopicPartitionsResponseTopic()
	out.Topic, out.ErrorCode = &name, d.c.errorCode(err)
	out.Partitions = []kmsg.DescribeTopicPartitionsResponseTopicPartition{}
	return out
}

// addTopic adds a topic's partitions, starting at from. If the page is full, it sets the next cursor and returns
// false.
func (d *topicPageBuilder) addTopic(name string, from int32) bool {
	if d.remaining == 0 {
		d.setCursor(name, from)
		return false
	}
	t, err := d.c.authorizeTopic(d.image, name, broker.TopicDescribe)
	if err != nil {
		namespace, stream, illegal := splitTopicName(name)
		out := d.errorResult(name, cmp.Or(illegal, err))
		if illegal == nil && mayDescribe(d.c.caller(), namespace, stream) { // as in Kafka, also for a missing topic
			out.AuthorizedOperations = topicOperations(d.c.caller(), namespace, stream)
		}
		d.resp.Topics = append(d.resp.Topics, out)
		return true
	}
	out := kmsg.NewDescribeTopicPartitionsResponseTopic()
	out.Topic, out.TopicID, out.IsInternal = &name, t.ID, t.Internal
	out.AuthorizedOperations = topicOperations(d.c.caller(), t.Namespace, t.Name)
	total := int32(len(t.Partitions))
	from = min(from, total)
	n := min(int(total-from), d.remaining)
	out.Partitions = make([]kmsg.DescribeTopicPartitionsResponseTopicPartition, n)
	for i := range out.Partitions {
		d.fillPartition(&out.Partitions[i], t, from+int32(i))
	}
	d.remaining -= n
	d.resp.Topics = append(d.resp.Topics, out)
	if rest := from + int32(n); rest < total {
		d.setCursor(name, rest)
		return false
	}
	return true
}

func (d *topicPageBuilder) setCursor(name string, partition int32) {
	cur := kmsg.NewDescribeTopicPartitionsResponseNextCursor()
	cur.Topic, cur.Partition = name, partition
	d.resp.NextCursor = &cur
}

func (d *topicPageBuilder) fillPartition(
	out *kmsg.DescribeTopicPartitionsResponseTopicPartition, t *metadata.Topic, index int32,
) {
	p := d.c.partitionState(d.image, t, index)
	out.Partition, out.ErrorCode, out.LeaderID, out.LeaderEpoch = index, d.c.kindCode(p.failure), p.leader, p.epoch
	out.Replicas, out.ISR, out.OfflineReplicas = p.replicas, p.isr, p.offline
	out.EligibleLeaderReplicas, out.LastKnownELR = []int32{}, []int32{}
}
