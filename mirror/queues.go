package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue"
)

// A queue with only native or HTTP workers has no group that Kafka's requests could list. Another Felix cluster reports
// all its queues through metadata.ConfigQueuePositions.

// topicQueues is what the source has reported about the queues of one topic.
type topicQueues struct {
	positions map[string]string // the config's value for each queue
	retired   []string          // the queues that the source keeps deleted
	extent    string            // the value of metadata.ConfigQueuePositions; empty if the source's release lacks it
	// offersState is set if the source can send the whole state of its queues.
	offersState bool
	settings    topicSettings
	err         error
}

// readQueues returns the queues by topic. foreign reports that the source is not Felix, and so has none.
func readQueues(ctx context.Context, c *client, topics []*metadata.Topic) (_ map[string]topicQueues, foreign bool) {
	found, isFelix := map[string]topicQueues{}, false
	var rejected []string
	for chunk := range slices.Chunk(topics, topicsPerRequest) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, t := range chunk {
			found[t.FullName()] = topicQueues{err: errNoResult}
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.FullName(),
				ConfigNames: []string{
					metadata.ConfigConsistency, metadata.ConfigQueuePositions, metadata.ConfigQueueState,
					metadata.ConfigQueueSettings,
				},
			})
		}
		resp, err := req.RequestWith(ctx, c)
		if err != nil {
			continue
		}
		for _, r := range resp.Resources {
			q, hasFelixConfig := parseQueues(r.Configs)
			q.err = sourceError(r.ErrorCode)
			switch {
			case hasFelixConfig:
				isFelix = true
			case r.ErrorCode == kerr.CoordinatorNotAvailable.Code: // only Felix responds with this
				isFelix, q.err = true, errors.New("one of its partitions is unavailable on the source")
			case q.err == nil: // Felix describes every topic with metadata.ConfigConsistency
				return nil, true
			default:
				rejected = append(rejected, r.ResourceName)
			}
			found[r.ResourceName] = q
		}
	}
	if !isFelix { // another server may reject the names of the configs
		for _, name := range rejected {
			delete(found, name)
		}
	}
	return found, false
}

func parseQueues(configs []kmsg.DescribeConfigsResponseResourceConfig) (q topicQueues, isFelix bool) {
	q.positions = valuesBelow(configs, metadata.ConfigQueuePositions)
	q.extent = valueOf(configs, metadata.ConfigQueuePositions)
	q.retired = slices.Sorted(maps.Keys(valuesBelow(configs, metadata.ConfigRetiredQueue)))
	q.offersState = valueOf(configs, metadata.ConfigQueueState) != "" // a source supports all earlier formats
	q.settings = parseSettings(configs)
	isFelix = slices.ContainsFunc(configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
		return c.Name == metadata.ConfigConsistency
	})
	return q, isFelix
}

// addQueues adds the queues that m selects to the groups of the same name.
func (snap *sourceSnapshot) addQueues(ctx context.Context, m *metadata.Mirror) error {
	var names []string
	for _, q := range snap.queues {
		names = slices.AppendSeq(names, maps.Keys(q.positions))
	}
	selected, err := selectNames(ctx, m.Groups, m.ExcludeGroups, names)
	for topic, q := range snap.queues {
		for name, positions := range q.positions {
			if !selected[name] {
				continue
			}
			if snap.groups[name] == nil {
				snap.groups[name] = &sourceGroup{assumedEmpty: true}
			}
			snap.groups[name].addQueue(topic, positions)
		}
	}
	return err
}

// addQueue parses the positions of g's queue in a topic.
func (g *sourceGroup) addQueue(topic, positions string) {
	if g.queues == nil {
		g.queues, g.reported = map[topicPartition]copiedOffset{}, map[topicPartition]ids.Offset{}
	}
	tp := topicPartition{topic: topic}
	for text := range strings.SplitSeq(positions, ",") {
		offset, err := strconv.ParseInt(text, 10, 64)
		_, hasOffset := g.offsets[tp]
		switch {
		case err != nil || offset < -1:
			g.err = errMalformedOffsets
			return
		case offset == -1: // the queue does not exist in this partition
		case g.share && hasOffset:
			// It is the same queue, but a share group's start offset passes the jobs that were redriven.
			g.offsets[tp] = copiedOffset{Offset: ids.Offset(offset)}
		default:
			g.queues[tp] = copiedOffset{Offset: ids.Offset(offset)}
		}
		if offset >= 0 {
			g.reported[tp] = ids.Offset(offset)
		}
		tp.partition++
	}
}

// deletedQueues returns the partitions on which a copied queue no longer exists on the source. A worker there would
// start again at the oldest record, so an old position would skip jobs.
func (snap *sourceSnapshot) deletedQueues(name string, usable map[string]*metadata.Topic) (list []copiedOffset) {
	g, copied := snap.groups[name], snap.copied.groups[name].Queues
	for topic, t := range usable {
		// The source also omits a queue that the user may not describe, but then reading its name has set g.err.
		if !slices.Contains(copied, t.ID) || !t.Copying() || snap.queues[topic].extent == "" || g.err != nil {
			continue
		}
		position := ids.NoOffset
		if slices.Contains(snap.queues[topic].retired, name) {
			position = queue.RetiredPosition
		}
		for p := range int32(len(t.Mirror.Shards)) {
			_, hasQueue := g.queues[topicPartition{topic, p}]
			_, hasOffset := g.offsets[topicPartition{topic, p}]
			if inShareGroup := g.share && hasOffset; !hasQueue && !inShareGroup {
				list = append(list, copiedOffset{Shard: t.Shard(p), Offset: position})
			}
		}
	}
	return list
}

// queueRisks describes the topics that may have queues whose positions are not copied.
func (snap *sourceSnapshot) queueRisks() (risks []note) {
	for _, topic := range slices.Sorted(maps.Keys(snap.queues)) {
		q := snap.queues[topic]
		if q.err != nil || q.extent == "all" {
			continue
		}
		const remedy = "the source's user needs the permission Describe on the groups of their names; " +
			"otherwise move them with felixctl queue seek"
		text := fmt.Sprintf("queues of %s may lack their positions, and run all jobs again: %s", topic, remedy)
		risks = append(risks, note{Topic: topic, Text: text})
	}
	return risks
}

// repeatedJobs describes the queues that may run finished jobs again after a stop, because only the position of their
// oldest unfinished job is copied. That is the case unless the source is Felix at metadata version 3 or later.
func (snap *sourceSnapshot) repeatedJobs(usable map[string]*metadata.Topic) (risks []note) {
	for _, name := range slices.Sorted(maps.Keys(snap.groups)) {
		g, later := snap.groups[name], map[string]ids.Offset{}
		positions := []map[topicPartition]copiedOffset{g.queues}
		if g.share {
			positions = append(positions, g.offsets)
		}
		for _, partitions := range positions {
			for tp, position := range partitions {
				if t := usable[tp.topic]; t != nil && t.Copying() && position.Offset >= 0 && g.states[tp] == nil {
					later[tp.topic] += max(snap.ends[tp]-position.Offset-1, 0)
				}
			}
		}
		for _, topic := range slices.Sorted(maps.Keys(later)) {
			if n := later[topic]; n > 0 {
				risks = append(risks, note{Topic: topic, Text: fmt.Sprintf("queue %.200q of %s continues at its oldest "+
					"unfinished job, so up to %d later jobs run again even if they were finished or cancelled: first let "+
					"it finish, or finalize metadata_v3 on the source if that is Felix", name, topic, n)})
			}
		}
	}
	return risks
}

// copiedQueues returns the queues on this node that follow a source.
func (s *Service) copiedQueues() (list []groups.CopiedGroup) {
	if s.opts.LocalQueues == nil {
		return nil
	}
	topics := map[string][]ids.TopicID{}
	s.opts.LocalQueues.EachCopied(func(topic ids.TopicID, name string) {
		if !slices.Contains(topics[name], topic) {
			topics[name] = append(topics[name], topic)
		}
	})
	for name, queues := range topics {
		list = append(list, groups.CopiedGroup{Name: name, Queues: queues})
	}
	return list
}
