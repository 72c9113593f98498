package api

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/readahead"
	"github.com/felixlog/felix/metadata"
)

// There is no index of queue groups, so a list asks the leader of every shard.
const (
	queueStreamsAhead = 16
	queueShardsAhead  = 8
	// A page takes no further stream after queuePageTime, and a stream fails after queueStreamTimeout. Together they are
	// shorter than a request's timeout, so that an unresponsive leader fails only its own streams.
	queuePageTime      = 2 * time.Second
	queueStreamTimeout = 5 * time.Second
)

func queueListRoute() route {
	return route{
		method: http.MethodGet, path: "/v1/tenants/{tenant}/queue-groups",
		auth: authPathTenant, perm: noPermission,
		summary: "List the queue groups that the caller may consume or manage, by stream; any page may be short or empty",
		handle:  listTenantQueues,
		query: append(paging, searchParameter,
			parameter{name: "namespace", description: "Only streams in this namespace.", schema: object{"type": "string"}}),
		responses:   map[int]any{http.StatusOK: apitypes.Page[apitypes.StreamQueues]{}},
		extraErrors: []int{http.StatusServiceUnavailable},
	}
}

func listTenantQueues(c *call) (response, error) {
	namespace, err := c.query("namespace")
	if err != nil {
		return response{}, err
	}
	p, visible, err := c.streamsWhere("tenant-queue-groups", c.mayFindQueues)
	if err != nil {
		return response{}, err
	}
	if c.server.opts.Queues == nil {
		return response{}, errNoQueueLister
	}
	streams := slices.Collect(filter(visible, func(n namedTopic) bool {
		return n.topic.Durable && (namespace == "" || n.topic.Namespace == namespace)
	}))
	read := func(ctx context.Context, i int) (apitypes.StreamQueues, error) {
		return c.streamQueues(ctx, streams[i].topic), nil
	}
	var (
		items      []any
		done, rows int
		start      = time.Now()
	)
	for s := range readahead.Each(c.ctx, len(streams), queueStreamsAhead, read) { //nolint:errcheck // read never fails
		if len(s.Groups) > 0 || s.Error != "" {
			items = append(items, s)
		}
		done, rows = done+1, rows+len(s.Groups)
		if len(items) == p.limit || rows >= maxLimit || time.Since(start) >= queuePageTime {
			break
		}
	}
	out := listing{items: lazyItems(slices.Values(items))}
	if done < len(streams) {
		out.nextCursor = encodeCursor(p.kind, []string{streams[done-1].name})
	}
	return ok(out), nil
}

// mayFindQueues reports whether the caller may ask for the queues of a stream. Each queue is then checked by itself.
func (c *call) mayFindQueues(namespace, name string) bool {
	return c.identity.Grants.MayDescribeStream(c.params["tenant"], namespace, name)
}

// streamQueues returns the queues of a stream that the caller may see. It may be called concurrently.
func (c *call) streamQueues(ctx context.Context, t *metadata.Topic) apitypes.StreamQueues {
	s := apitypes.StreamQueues{Namespace: t.Namespace, Stream: t.Name, Shards: len(t.Partitions)}
	ctx, cancel := context.WithTimeout(ctx, queueStreamTimeout)
	defer cancel()
	read := func(ctx context.Context, shard int) ([]apitypes.QueueGroup, error) {
		groups, err := c.visibleGroups(ctx, t, t.Shard(int32(shard)))
		if err != nil {
			return nil, errUnreadableQueues(shard, err)
		}
		return groups, nil
	}
	for groups, err := range readahead.Each(ctx, len(t.Partitions), queueShardsAhead, read) {
		if err != nil {
			// The groups of the other shards would be taken for the whole queue.
			s.Groups, s.Error = nil, err.Error()
			break
		}
		s.Groups = append(s.Groups, groups...)
	}
	return s
}

var errNoQueueLister = newError(http.StatusServiceUnavailable, codeUnavailable, "this server does not list queues")

func errUnreadableQueues(shard int, cause error) error {
	return newError(http.StatusServiceUnavailable, codeUnavailable,
		"cannot read the queues of shard %d: %s", shard, errcode.ClientMessage(cause))
}
