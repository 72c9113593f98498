package client

import (
	"errors"
	"fmt"
	"strings"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
)

// access describes the object of a call and the permission that the call requires. The server's errors name neither,
// so the client adds them from its own request. That reveals nothing about which objects exist.
type access struct {
	permission              string // empty if any permission on the object is enough
	kind                    string // "stream" or "cache"
	tenant, namespace, name string
	group                   string // of a queue
}

// Permissions, as named in access rules.
const (
	permissionPublish     = "stream.publish"
	permissionSubscribe   = "stream.subscribe"
	permissionConsume     = "group.consume"
	permissionManageGroup = "group.manage"
	permissionCacheRead   = "cache.read"
	permissionCacheWrite  = "cache.write"
)

// requiresAnyPermission starts the message for a denied lookup. The call that needed the lookup replaces that message.
const requiresAnyPermission = "requires a permission on "

func (c *Client) streamAccess(permission string, s Stream) access {
	return access{permission: permission, kind: "stream", tenant: c.cfg.Tenant, namespace: s.Namespace, name: s.Name}
}

func cacheAccess(permission string, s wire.CacheScope) access {
	return access{permission: permission, kind: "cache", tenant: s.TenantID, namespace: s.Namespace, name: s.Cache}
}

func (q *Queue) access(permission string) access {
	a := q.c.streamAccess(permission, q.stream)
	a.group = q.group
	return a
}

// requestAccess returns the access of a request to a shard of s.
func (c *Client) requestAccess(s Stream, m wire.Message) access {
	a := c.streamAccess(permissionSubscribe, s)
	switch m := m.(type) {
	case *wire.PublishIf, *wire.Commit, *wire.ScheduleSet, *wire.ScheduleDelete, *wire.ScheduleControl:
		a.permission = permissionPublish
	case wire.GroupRequest:
		a.permission, a.group = queuePermission(m), m.Scope().Group
	}
	return a
}

func queuePermission(m wire.GroupRequest) string {
	switch m.(type) {
	case *wire.GroupPoll, *wire.GroupAck, *wire.GroupNack, *wire.GroupExtend, *wire.GroupDeadLetter,
		*wire.GroupAckBatch, *wire.GroupDeadLetters, *wire.GroupDescribe, *wire.GroupCancel, *wire.GroupCancelRecord,
		*wire.GroupJobs, *wire.GroupJob, *wire.GroupSearch, unbatchedAck:
		return permissionConsume
	}
	return permissionManageGroup
}

// cachePermission returns the permission that m requires, or both if it reads and writes.
func cachePermission(m *wire.CacheCall) string {
	steps := m.Steps
	if len(steps) == 0 {
		steps = []wire.CacheStep{m.CacheStep}
	}
	var reads, writes bool
	for _, step := range steps {
		switch step.Op {
		case wire.OpGet, wire.OpStat, wire.OpCounterGet, wire.OpCheckAbsent, wire.OpCheckVersion, wire.OpScan,
			wire.OpCounterScan:
			reads = true
		case wire.OpCounterAdd, wire.OpCounterAddUpTo:
			reads, writes = true, true
		default:
			writes = true
		}
	}
	switch {
	case reads && writes:
		return permissionCacheRead + " and " + permissionCacheWrite
	case reads:
		return permissionCacheRead
	}
	return permissionCacheWrite
}

// explain returns a copy of err that names the object and the missing permission, if err is a server's error that lacks
// them. It returns any other error unchanged.
func (a access) explain(err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || error(e) != err { //nolint:errorlint // a copy would lose the errors that wrap e
		return err
	}
	name := a.displayName()
	explained := *e
	switch e.Code {
	case CodeForbidden:
		if e.Message == string(CodeForbidden) || strings.HasPrefix(e.Message, requiresAnyPermission) {
			explained.Message = a.requirement()
		} else { // the server names the permission and the group of a queue
			explained.Message = strings.Replace(e.Message, " of this stream", " of stream "+name, 1)
		}
	case CodeNotFound:
		if e.Message == a.kind+" not found" || e.Message == "namespace not found" {
			explained.Message = "there is no " + a.kind + " " + name
		}
	default:
	}
	if explained == *e {
		return err // it may be a sentinel, such as ErrReplaced
	}
	return &explained
}

// displayName returns the name as a program would pass it to the client.
func (a access) displayName() string {
	if a.kind == "stream" {
		return Stream{Namespace: a.namespace, Name: a.name}.String()
	}
	return strings.TrimPrefix(a.namespace+"/"+a.name, ids.DefaultNamespace+"/")
}

// requirement names the permission and the object as the REST API does.
func (a access) requirement() string {
	object := fmt.Sprintf("%s:%s/%s/%s", a.kind, a.tenant, a.namespace, a.name)
	if a.group != "" {
		object = fmt.Sprintf("group:%s/%s/%s/%s", a.tenant, a.namespace, a.name, a.group)
	}
	if a.permission == "" {
		return requiresAnyPermission + object
	}
	return "requires permission " + a.permission + " on " + object
}
