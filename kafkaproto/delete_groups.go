package kafkaproto

import (
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
)

// DeleteGroups, versions 0 to 3.
//
//	1  throttle_time_ms
//	2  flexible
//	3  an error message for each group
//
// A group without members is deleted together with its offsets. The response has one result per distinct group and is
// sent when all deletions are durable.
//
// Differences from Kafka: deleting a share group also requires Read on its topics, because native workers may use the
// queues that it deletes. Every error has a message.

func handleDeleteGroups(c *call) {
	req := c.req.(*kmsg.DeleteGroupsRequest)
	resp := c.emptyResponse().(*kmsg.DeleteGroupsResponse)
	resp.Groups = make([]kmsg.DeleteGroupsResponseGroup, 0, len(req.Groups))
	var keys []groups.Key
	var indexes []int // index in resp.Groups of each key
	seen := make(map[string]struct{}, len(req.Groups))
	for _, name := range req.Groups {
		if _, duplicate := seen[name]; duplicate {
			continue
		}
		seen[name] = struct{}{}
		out := kmsg.NewDeleteGroupsResponseGroup()
		out.Group = name
		key, err := c.authorizeGroup(name, broker.GroupManage)
		if err != nil {
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		} else if _, err := c.srv.opts.Groups.ShareTopics(key); err == nil {
			_, err = deleteQueues(c, &groups.ShareChange{Key: key, Kind: groups.DeleteShareGroup})
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(name, err)
		} else {
			keys, indexes = append(keys, key), append(indexes, len(resp.Groups))
		}
		resp.Groups = append(resp.Groups, out)
	}
	done := deferResponse(c, batchResult{err: groups.ErrNotCoordinator}, func(c *call, res batchResult) {
		for i, k := range indexes {
			out := &resp.Groups[k]
			out.ErrorCode, out.ErrorMessage = c.groupErrorFields(out.Group, res.errAt(i))
		}
		c.reply(resp)
	})
	all := &resultCollector{pending: 1 + len(keys), errs: make([]error, len(keys)), done: done}
	for i, key := range keys {
		c.srv.opts.Groups.Delete(key, func(err error) { all.set(i, err) })
	}
	all.countDown()
}

// resultCollector collects the errors of several asynchronous calls and calls done after the last one.
type resultCollector struct {
	mu      sync.Mutex
	pending int     // guarded by mu: unfinished calls, plus one until all have been started
	errs    []error // guarded by mu until pending is 0
	done    func(batchResult)
}

// set records the result of call i.
func (g *resultCollector) set(i int, err error) {
	g.mu.Lock()
	g.errs[i] = err
	g.mu.Unlock()
	g.countDown()
}

// countDown decrements pending and calls done when it reaches zero.
func (g *resultCollector) countDown() {
	g.mu.Lock()
	g.pending--
	last := g.pending == 0
	g.mu.Unlock()
	if last {
		g.done(batchResult{itemErrs: g.errs})
	}
}
