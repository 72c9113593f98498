package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

// FindCoordinator, versions 0 to 6.
//
//	1  key type (0 group, 1 transactional id), error message
//	3  flexible
//	4  multiple keys per request
//	5  TRANSACTION_ABORTABLE
//	6  key type 2: share group partitions
//
// A group's coordinator is the leader of the group's shard of the internal groups topic. The request requires
// permission to consume from or manage the group. The empty string is a valid group name.
//
// Differences from Kafka: there is no share coordinator, and groups and transactions can be unavailable.
// Such keys get TRANSACTIONAL_ID_AUTHORIZATION_FAILED or GROUP_AUTHORIZATION_FAILED with an explanation. Clients report
// these errors, whereas they would wait silently if the API were missing.

var (
	errNoGroups = errcode.New(errcode.UnauthorizedGroup,
		"this server does not serve consumer groups: assign partitions manually, without a group id")
	errNoShareCoordinator = errcode.New(errcode.UnauthorizedGroup,
		"this server has no share coordinator: each partition's leader stores the state of share groups")
	errKeyType       = errcode.New(errcode.InvalidRequest, "unknown coordinator key type")
	errNoCoordinator = errcode.New(errcode.CoordinatorNotAvailable, "the coordinator's shard has no reachable leader")
)

func handleFindCoordinator(c *call) {
	c.srv.backend.AwaitFailover(c.srv.serving)
	req := c.req.(*kmsg.FindCoordinatorRequest)
	resp := c.emptyResponse().(*kmsg.FindCoordinatorResponse)
	image := c.image()
	if c.version < 4 {
		found := c.coordinatorResult(image, req.CoordinatorType, req.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage = found.ErrorCode, found.ErrorMessage
		resp.NodeID, resp.Host, resp.Port = found.NodeID, found.Host, found.Port
		c.reply(resp)
		return
	}
	resp.Coordinators = make([]kmsg.FindCoordinatorResponseCoordinator, 0, len(req.CoordinatorKeys))
	for _, key := range req.CoordinatorKeys {
		resp.Coordinators = append(resp.Coordinators, c.coordinatorResult(image, req.CoordinatorType, key))
	}
	c.reply(resp)
}

// coordinatorResult returns the FindCoordinator response entry for one key.
func (c *call) coordinatorResult(
	image *metadata.Image, keyType int8, key string,
) kmsg.FindCoordinatorResponseCoordinator {
	out := kmsg.NewFindCoordinatorResponseCoordinator()
	out.Key, out.NodeID, out.Port = key, -1, -1
	n, err := c.findCoordinator(image, keyType, key)
	if err != nil {
		out.ErrorCode, out.ErrorMessage = c.errorFields(err)
		return out
	}
	out.NodeID, out.Host, out.Port = int32(n.Broker), n.KafkaHost, n.KafkaPort
	return out
}

func (c *call) findCoordinator(image *metadata.Image, keyType int8, key string) (metadata.Node, error) {
	switch {
	case keyType == 0:
		return c.findGroupCoordinator(image, key)
	case keyType == 1:
		return c.findTransactionCoordinator(key)
	case keyType == 2 && c.version >= 6 && c.srv.opts.Groups == nil:
		return metadata.Node{}, errNoGroups
	case keyType == 2 && c.version >= 6:
		return metadata.Node{}, errNoShareCoordinator
	default:
		return metadata.Node{}, errKeyType
	}
}

func (c *call) findGroupCoordinator(image *metadata.Image, name string) (metadata.Node, error) {
	if c.srv.opts.Groups == nil {
		return metadata.Node{}, errNoGroups
	}
	key, err := c.authorizeGroup(name, broker.GroupDescribe)
	if err != nil {
		return metadata.Node{}, err
	}
	return c.coordinatorNode(image, metadata.GroupsTopicID, c.srv.opts.Groups.ShardOf(key))
}

// findTransactionCoordinator creates the transactions topic on first use.
func (c *call) findTransactionCoordinator(id string) (metadata.Node, error) {
	key, err := c.authorizeAnyTransaction(id, broker.TransactionDescribe)
	if err != nil {
		return metadata.Node{}, err
	}
	if err := c.transactions().EnsureTopic(c.context()); err != nil {
		c.srv.peerLog.Warn("cannot create the transactions topic", zap.Error(err))
		return metadata.Node{}, errNoCoordinator
	}
	return c.coordinatorNode(c.image(), metadata.TransactionsTopicID, txn.ShardOf(key))
}

func (c *call) coordinatorNode(image *metadata.Image, topic ids.TopicID, p int32) (metadata.Node, error) {
	t := image.TopicByID(topic)
	if t == nil || p < 0 || int(p) >= len(t.Partitions) {
		return metadata.Node{}, errNoCoordinator
	}
	n, known := c.conn.listener.node(image, t.Partitions[p].Leader)
	if !known || !advertised(image, &n) {
		return metadata.Node{}, errNoCoordinator
	}
	return n, nil
}
