package api

import (
	"context"
	"math"
	"net/http"
	"slices"
	"strconv"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Queues reaches the queues of a shard on its leader.
type Queues interface {
	// Groups returns the shard's groups in name order.
	Groups(ctx context.Context, shard ids.ShardID) ([]apitypes.QueueGroup, error)
	// DeadLetters returns the first limit dead letters at or after from. An unknown group has none.
	DeadLetters(
		ctx context.Context, shard ids.ShardID, group string, from ids.Offset, limit int,
	) ([]apitypes.DeadLetter, error)
	// Configure creates a queue that has been given settings, and charges it to user. It may leave that to a worker.
	Configure(ctx context.Context, t *metadata.Topic, group, user string) error
	// Exists returns nil if a shard of t has the group, and an error of the kind GroupIDNotFound if none has.
	Exists(ctx context.Context, t *metadata.Topic, group string) error
}

func queueRoutes() []route {
	const stream = "/v1/tenants/{tenant}/namespaces/{namespace}/streams/{stream}"
	const path = stream + "/queue-groups"
	return []route{
		queueListRoute(),
		{
			method: http.MethodGet, path: stream + "/dead-letter-routes",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "List the queues that copy dead letters into or out of a stream", handle: getDeadLetterRoutes,
			responses: map[int]any{http.StatusOK: apitypes.DeadLetterRoutes{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodGet, path: path,
			auth: authPathTenant, perm: "any permission on the stream or on one of its queues",
			summary: "List the queue groups that the caller may use, for each shard of a stream",
			handle:  listQueueGroups,
			query:   paging, responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.QueueGroup]{}},
			extraErrors: []int{http.StatusNotFound, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodGet, path: path + "/{group}/dead-letters",
			auth: authPathTenant, perm: "stream.manage on the stream",
			summary: "List the dead letters of a queue group", handle: listDeadLetters,
			query: paging, responses: map[int]any{http.StatusOK: apitypes.Page[apitypes.DeadLetter]{}},
			extraErrors: []int{http.StatusNotFound, http.StatusServiceUnavailable},
		},
		{
			method: http.MethodGet, path: path + "/{group}/settings",
			auth: authPathTenant, perm: "group.consume or group.manage on the queue, " +
				"or Read on its topic and Describe on its Kafka group",
			summary: "Get a queue's settings", handle: getQueueSettings,
			responses: map[int]any{http.StatusOK: apitypes.QueueSettings{}}, extraErrors: []int{http.StatusNotFound},
		},
		{
			method: http.MethodPatch, path: path + "/{group}/settings",
			auth: authPathTenant, perm: "group.manage on the queue; to set a dead-letter topic, also " +
				"stream.publish on it and stream.subscribe on the queue's stream",
			summary: "Change a queue's settings; null restores a default", handle: patchQueueSettings,
			request: apitypes.QueueSettingsPatch{}, responses: map[int]any{http.StatusOK: apitypes.QueueSettings{}},
			extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		},
	}
}

func listQueueGroups(c *call) (response, error) {
	namespace, name := c.params["namespace"], c.params["stream"]
	if !c.mayFindQueues(namespace, name) {
		if err := c.authorizeStream(auth.KafkaDescribe, namespace, name); err != nil {
			return response{}, err
		}
	}
	t := c.image.Topic(c.params["tenant"], namespace, name)
	if !isUserStream(t) {
		return response{}, streamNotFound(namespace, name)
	}
	key := func(g apitypes.QueueGroup) []string { return []string{strconv.Itoa(g.Shard), g.Group} }
	read := func(shard ids.ShardID, after string, _ int) ([]apitypes.QueueGroup, error) {
		groups, err := c.visibleGroups(c.ctx, t, shard)
		return slices.DeleteFunc(groups, func(g apitypes.QueueGroup) bool { return g.Group <= after }), err
	}
	return listQueueState(c, t, "queue-groups", key, read)
}

// visibleGroups returns the groups of a shard of t that the caller may view.
func (c *call) visibleGroups(ctx context.Context, t *metadata.Topic, shard ids.ShardID) ([]apitypes.QueueGroup, error) {
	groups, err := c.server.opts.Queues.Groups(ctx, shard)
	for i, g := range groups {
		groups[i].Ordered = c.allowsQueue(auth.ReadQueueSettings, t, g.Group) &&
			metadata.QueueOrderOf(c.image, t, g.Group) == metadata.OrderKey
	}
	hidden := func(g apitypes.QueueGroup) bool { return !c.allowsQueue(auth.ListQueue, t, g.Group) }
	return slices.DeleteFunc(groups, hidden), err
}

func listDeadLetters(c *call) (response, error) {
	t, err := c.stream(auth.KafkaDescribe)
	if err != nil {
		return response{}, err
	}
	group := c.params["group"]
	if err := c.authorizeQueue(auth.ListQueue, group); err != nil {
		return response{}, err
	}
	// A mistyped name must not look like a queue without dead letters. The list reports an unavailable shard.
	if queues := c.server.opts.Queues; queues != nil && t.Durable {
		if err := queues.Exists(c.ctx, t, group); errcode.Of(err) == errcode.GroupIDNotFound {
			return response{}, newError(http.StatusNotFound, codeNotFound, "%s", errcode.ClientMessage(err))
		}
	}
	key := func(d apitypes.DeadLetter) []string {
		return []string{strconv.Itoa(d.Shard), strconv.FormatInt(d.Offset, 10)}
	}
	read := func(shard ids.ShardID, after string, limit int) ([]apitypes.DeadLetter, error) {
		var from ids.Offset
		if after != "" {
			last, err := strconv.ParseInt(after, 10, 64)
			if err != nil || last == math.MaxInt64 {
				return nil, errQueueCursor
			}
			from = ids.Offset(last + 1)
		}
		return c.server.opts.Queues.DeadLetters(c.ctx, shard, group, from, limit)
	}
	return listQueueState(c, t, "dead-letters", key, read)
}

var errQueueCursor = errcode.New(errcode.InvalidRequest,
	"invalid cursor: pass the next_cursor returned by this endpoint")

// listQueueState reads the shards of t in order until a page is full. An item's key is its shard and its position in
// that shard. A shard that cannot be read fails the request, so that it is not mistaken for an empty one.
func listQueueState[T any](
	c *call, t *metadata.Topic, kind string, key func(T) []string,
	read func(shard ids.ShardID, after string, limit int) ([]T, error),
) (response, error) {
	p, err := c.parsePage(kind, 2)
	if err != nil {
		return response{}, err
	}
	shard, after := 0, ""
	if p.after != nil {
		if shard, err = strconv.Atoi(p.after[0]); err != nil || shard < 0 {
			return response{}, errQueueCursor
		}
		after = p.after[1]
	}
	if c.server.opts.Queues == nil {
		return response{}, errNoQueueLister
	}
	var items []T
	for ; t.Durable && shard < len(t.Partitions) && len(items) <= p.limit; shard, after = shard+1, "" {
		if c.ctx.Err() != nil {
			return response{}, unavailable()
		}
		more, err := read(t.Shard(int32(shard)), after, p.limit+1-len(items))
		if errcode.Of(err) == errcode.InvalidRequest {
			return response{}, err
		}
		if err != nil {
			return response{}, errUnreadableQueues(shard, err)
		}
		items = append(items, more...)
	}
	return ok(paginate(p, slices.Values(items), key, func(v T) any { return v })), nil
}
