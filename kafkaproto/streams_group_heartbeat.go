package kafkaproto

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// StreamsGroupHeartbeat (KIP-1071), versions 0 and 1, flexible.
//
//	1  a recovery lag of 64 bits; requests for a topology description, which Felix never makes
//
// A joining member must be allowed to describe every topic of its topology. Internal topics are created with the
// caller's permissions. The response is deferred until the state that it reports is committed.
//
// Differences from Kafka: see "Streams groups" in docs/reference/kafka-compatibility.md.

// Kafka's defaults. They matter only for warm-up tasks, which are never assigned, and for how often offsets are sent.
const (
	taskOffsetIntervalMs  = 60_000
	acceptableRecoveryLag = 10_000
)

// joinRetryDelay postpones the response that asks a joining member to retry. The Java client repeats a join without a
// backoff, and the successor of a static member may have to retry for a whole session. A joining member has no tasks,
// so the delay blocks no commit.
const joinRetryDelay = 100 * time.Millisecond

func handleStreamsGroupHeartbeat(c *call) {
	req := c.req.(*kmsg.StreamsGroupHeartbeatRequest)
	resp := c.emptyResponse().(*kmsg.StreamsGroupHeartbeatResponse)
	r, err := c.newStreamsHeartbeat(req)
	if err != nil {
		c.replyStreamsHeartbeat(resp, groups.StreamsHeartbeatResult{Err: err})
		return
	}
	joins := r.Epoch == roster.JoinEpoch
	if joins {
		c.syncMetadata() // the client fails at once if a topic has the size from before a recent change
	}
	c.conn.streamsMembers.add(streamsMember{r.Key, r.ID})
	resp.MemberID = r.ID
	done := deferResponse(c, groups.StreamsHeartbeatResult{Err: groups.ErrNotCoordinator},
		func(c *call, res groups.StreamsHeartbeatResult) { c.replyStreamsHeartbeat(resp, res) })
	c.srv.opts.Groups.StreamsHeartbeat(r, func(res groups.StreamsHeartbeatResult) {
		if joins && errcode.Of(res.Err) == errcode.CoordinatorLoading {
			time.AfterFunc(joinRetryDelay, func() { done(res) })
			return
		}
		done(res)
	})
}

// newStreamsHeartbeat authorizes and converts req.
func (c *call) newStreamsHeartbeat(req *kmsg.StreamsGroupHeartbeatRequest) (*groups.StreamsHeartbeatRequest, error) {
	key, err := c.authorizeGroup(req.Group, broker.GroupConsume)
	if err != nil {
		return nil, err
	}
	r := &groups.StreamsHeartbeatRequest{
		Key: key, User: c.caller().Owner().User, CreateTopics: c.internalTopicCreator(),
		ID: req.MemberID, InstanceID: orEmpty(req.InstanceID), RackID: orEmpty(req.RackID),
		ClientID: string(c.clientID), ClientHost: c.clientHost(), ProcessID: orEmpty(req.ProcessID),
		RebalanceTimeout: time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond,
		Epoch:            req.MemberEpoch, EndpointsEpoch: req.EndpointInformationEpoch, Shutdown: req.ShutdownApplication,
		Offsets: mapList(req.TaskOffsets, toTaskOffset), EndOffsets: mapList(req.TaskEndOffsets, toTaskOffset),
		Tags: mapList(req.ClientTags, func(t kmsg.StreamsGroupHeartbeatRequestClientTag) streams.KeyValue {
			return streams.KeyValue{Key: t.Key, Value: t.Value}
		}),
		Connection: c.conn.in.memory.Conn,
	}
	if e := req.UserEndpoint; e != nil {
		r.Endpoint = &streams.Endpoint{Host: e.Host, Port: e.Port}
	}
	if req.Topology != nil {
		if r.Topology, err = toTopology(req.Topology); err != nil {
			return nil, err
		}
		if !c.mayDescribeTopology(r.Topology) {
			return nil, errForbidden
		}
	}
	switch hasTasks := req.ActiveTasks != nil; {
	case req.InstanceID != nil && r.InstanceID == "", req.RackID != nil && r.RackID == "":
		return nil, errcode.New(errcode.InvalidRequest, "the instance id and the rack must be null or not empty")
	case hasTasks != (req.StandbyTasks != nil) || hasTasks != (req.WarmupTasks != nil):
		return nil, errcode.New(errcode.InvalidRequest, "either all or none of the three lists of tasks must be null")
	case hasTasks:
		r.Owned = &streams.Assignment{
			Active:  mapList(req.ActiveTasks, toTaskList),
			Standby: mapList(slices.Concat(req.StandbyTasks, req.WarmupTasks), toTaskList),
		}
	}
	return r, nil
}

func (c *call) mayDescribeTopology(t *streams.Topology) bool {
	return !slices.ContainsFunc(t.Topics(), func(name string) bool { return !c.mayDescribeName(name) })
}

// internalTopicCreator returns a function that creates topics as the caller. It outlives the request.
func (c *call) internalTopicCreator() func([]streams.InternalTopic) []error {
	srv, caller, actor, api := c.srv, c.caller(), c.conn.actor(), c.api.name
	return func(topics []streams.InternalTopic) []error {
		ctx, cancel := context.WithTimeout(srv.serving, defaultAdminTimeout)
		defer cancel()
		errs := make([]error, len(topics))
		for i, res := range srv.backend.(adminBackend).CreateTopics(ctx, caller, mapList(topics, toNewTopic), false) {
			switch object := "topic:" + topics[i].Name; errcode.Of(res.Err) {
			case errcode.TopicExists:
				continue
			case errcode.OK:
				srv.opts.Audit.Changed(actor, api, object)
			case errcode.UnauthorizedTopic:
				srv.opts.Audit.Denied(actor, api, object)
			default:
			}
			errs[i] = res.Err
		}
		return errs
	}
}

func toNewTopic(t streams.InternalTopic) broker.NewTopic {
	n := broker.NewTopic{Partitions: t.Partitions, ReplicationFactor: t.ReplicationFactor, Configs: map[string]string{}}
	n.Namespace, n.Stream = ids.ParseStreamName(t.Name)
	if n.ReplicationFactor == 0 {
		n.ReplicationFactor = -1
	}
	for _, c := range t.Configs {
		n.Configs[c.Key] = c.Value
	}
	return n
}

func (c *call) replyStreamsHeartbeat(resp *kmsg.StreamsGroupHeartbeatResponse, res groups.StreamsHeartbeatResult) {
	// A null list would leave the client with its old statuses.
	resp.Status = make([]kmsg.StreamsGroupHeartbeatResponseStatus, 0, len(res.Statuses))
	if res.Err != nil {
		resp.MemberID = ""
		resp.ErrorCode, resp.ErrorMessage = c.groupErrorFields(c.group, res.Err)
		c.reply(resp)
		return
	}
	for _, s := range res.Statuses {
		resp.Status = append(resp.Status,
			kmsg.StreamsGroupHeartbeatResponseStatus{StatusCode: int8(s.Code), StatusDetail: s.Detail})
	}
	resp.MemberEpoch, resp.HeartbeatIntervalMillis = res.Epoch, int32(res.Interval.Milliseconds())
	resp.TaskOffsetIntervalMillis = taskOffsetIntervalMs
	resp.AcceptableRecoveryLag, resp.AcceptableRecoveryLagLegacy = acceptableRecoveryLag, acceptableRecoveryLag
	if res.Assignment != nil {
		a := fromAssignment(*res.Assignment)
		resp.ActiveTasks, resp.StandbyTasks, resp.WarmupTasks = a.ActiveTasks, a.StandbyTasks, a.WarmupTasks
	}
	resp.EndpointInformationEpoch, resp.PartitionsByUserEndpoint = res.EndpointsEpoch, mapList(res.Endpoints, fromEndpoint)
	c.reply(resp)
}
