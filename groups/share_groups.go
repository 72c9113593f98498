package groups

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/queue"
)

var (
	errNotShareGroup = errcode.New(errcode.GroupIDNotFound, "groups: the group is not a share group")
	errShareGroupID  = errcode.Newf(errcode.InvalidRequest, "the ID of a share group must have 1 to %d bytes",
		queue.MaxGroupNameBytes)
	errUnreadableTopic = errcode.New(errcode.UnauthorizedTopic,
		"deleting a share group requires permission to read each of its topics")
)

// ShareHeartbeatRequest is a Kafka ShareGroupHeartbeat request.
type ShareHeartbeatRequest struct {
	Key
	share.Heartbeat
	User string // see JoinRequest
}

// ShareHeartbeat handles a share consumer's heartbeat (KIP-932), and calls done once the state in the response is
// committed. A joining member creates the group.
func (c *Coordinator) ShareHeartbeat(r *ShareHeartbeatRequest, done func(ConsumerHeartbeatResult)) {
	res := ConsumerHeartbeatResult{Interval: c.opts.Image().GroupConfig(r.Tenant, r.Group).ShareHeartbeatInterval()}
	step := func(env *roster.Env, g *share.Group) (err error) {
		res.Response, err = g.Heartbeat(env, &r.Heartbeat)
		return err
	}
	reply := func(err error) {
		res.Err = err
		done(res)
	}
	if err := cmp.Or(r.Validate(), checkNames(r.RackID), checkNames(r.Topics...)); err != nil {
		reply(err)
		return
	}
	r.JoinedMs = c.opts.ClusterNow().UnixMilli()
	c.stepShare(shareStep{Key: r.Key, user: r.User, create: r.Epoch == roster.JoinEpoch}, step, reply)
}

// shareStep selects the group for stepShare.
type shareStep struct {
	Key
	user   string
	create bool // a missing group is created and charged to user, unless the step fails
}

// stepShare runs step on a share group, and calls done with its error or the result of committing its changes.
func (c *Coordinator) stepShare(r shareStep, step func(*roster.Env, *share.Group) error, done func(error)) {
	k := r.Key
	err := c.do(k, func(s *shard) error {
		switch e := s.findLocked(k); {
		case strings.TrimSpace(k.Group) == "" || len(k.Group) > queue.MaxGroupNameBytes:
			return errShareGroupID
		case e != nil && e.share == nil, s.txns.offsets[k] != nil:
			return errNotShareGroup
		case e == nil && !r.create:
			return ErrGroupNotFound
		}
		if err := s.tx.CheckCapacity(); err != nil {
			return clientError(err)
		}
		e, err := s.getOrCreateLocked(k, r.user)
		if err != nil {
			return err
		}
		g := e.share
		if g == nil {
			g = share.New()
		}
		if err = step(c.shareEnv(e, s.tx.Now()), g); err == nil {
			e.share = g
		}
		s.applyEffectsLocked(e, &effects{})
		if err == nil {
			s.tx.Reply(func(err error) { done(clientError(err)) })
		}
		return err
	})
	if err != nil {
		done(err)
	}
}

func (c *Coordinator) shareEnv(e *groupEntry, now time.Time) *roster.Env {
	env := c.consumerEnv(e, now)
	env.SessionTimeout = c.opts.Image().GroupConfig(e.key.Tenant, e.key.Group).ShareSessionTimeout()
	return env
}

// visitShare runs f on a share group. It fails with GroupIDNotFound for a missing group or one of another type.
func (c *Coordinator) visitShare(k Key, f func(*shard, *groupEntry)) error {
	return c.do(k, func(s *shard) error {
		e := s.findLocked(k)
		switch {
		case e == nil:
			return ErrGroupNotFound
		case e.share == nil:
			return errNotShareGroup
		}
		f(s, e)
		return nil
	})
}

// ShareDescription is the result of DescribeShare.
type ShareDescription struct {
	Epoch   int32
	State   string
	Members []ShareMember // sorted by ID
}

// ShareMember is one member of a ShareDescription.
type ShareMember struct {
	share.Profile
	Assigned consumer.Partitions // as of the group's epoch
}

// DescribeShare describes a share group. It fails with GroupIDNotFound for a missing group or one of another type.
func (c *Coordinator) DescribeShare(k Key) (d ShareDescription, err error) {
	err = c.visitShare(k, func(s *shard, e *groupEntry) {
		g := e.share
		if g.Size() > 0 {
			g.Refresh(c.shareEnv(e, s.tx.Now()))
			s.applyEffectsLocked(e, &effects{})
		}
		d = ShareDescription{Epoch: g.Epoch, State: g.State()}
		for _, id := range g.MemberIDs() {
			d.Members = append(d.Members, ShareMember{*g.Member(id), g.Assignment(id)})
		}
	})
	return d, err
}

// ShareTopics returns the read-only topics on which a share group may have queues. It fails like DescribeShare.
func (c *Coordinator) ShareTopics(k Key) (topics []ids.TopicID, err error) {
	err = c.visitShare(k, func(_ *shard, e *groupEntry) { topics = e.share.Used })
	return topics, err
}

// ShareChangeKind is the operation of a ShareChange.
type ShareChangeKind uint8

// The kinds of ShareChange.
const (
	SeekQueues       ShareChangeKind = iota // creates a missing group
	DeleteQueues                            // ignores topics that the group does not use
	DeleteShareGroup                        // applies to all topics that the group uses
)

// ShareChange is an administrative change to the queues of an empty share group.
type ShareChange struct {
	Key
	Kind   ShareChangeKind
	User   string        // see JoinRequest
	Topics []ids.TopicID // authorized by the caller
	// MayRead authorizes the topics of DeleteShareGroup. It is called under a lock.
	MayRead func(ids.TopicID) bool
	// Apply changes the queues of the topics on their leaders. It is called without locks.
	Apply func([]ids.TopicID) error
}

func (r *ShareChange) begin(env *roster.Env, g *share.Group) ([]ids.TopicID, error) {
	switch {
	case g.Size() > 0:
		return nil, ErrNonEmptyGroup
	case r.Kind == SeekQueues:
		return r.Topics, g.BeginSeek(env, r.Topics)
	case r.Kind == DeleteQueues:
		return g.BeginDeletion(r.Topics)
	case slices.ContainsFunc(g.Used, func(id ids.TopicID) bool { return !r.MayRead(id) }):
		return nil, errUnreadableTopic
	}
	return g.BeginDeletion(g.Used)
}

// ChangeShare commits the intent of r, calls r.Apply, and commits the outcome. No member can join in between. After a
// deletion has failed, no member can join until it is repeated successfully, even on another coordinator.
func (c *Coordinator) ChangeShare(r *ShareChange) error {
	var begun *share.Group
	var topics []ids.TopicID
	result := make(chan error, 1)
	c.stepShare(shareStep{r.Key, r.User, r.Kind == SeekQueues}, func(env *roster.Env, g *share.Group) (err error) {
		if topics, err = r.begin(env, g); err == nil {
			begun = g
		}
		return err
	}, func(err error) { result <- err })
	err := <-result
	if begun == nil {
		return err
	}
	if err == nil {
		err = r.Apply(topics)
	}
	endErr := c.do(r.Key, func(s *shard) error {
		e := s.findLocked(r.Key)
		switch {
		case e == nil || e.share != begun: // the shard was reloaded
			return ErrNotCoordinator
		case err != nil || r.Kind == SeekQueues:
			begun.EndChange(nil)
		case r.Kind == DeleteQueues:
			begun.EndChange(topics)
			s.applyEffectsLocked(e, &effects{})
		default:
			s.deleteGroupLocked(e)
		}
		s.tx.Reply(func(err error) { result <- clientError(err) })
		return nil
	})
	if endErr == nil {
		endErr = <-result
	}
	return cmp.Or(err, endErr)
}

// expireShareLocked deletes an empty share group only after all of its topics. Queues do not expire, and Kafka's tools
// find them through the group.
func (s *shard) expireShareLocked(e *groupEntry) {
	img := s.c.opts.Image()
	e.share.Forget(func(id ids.TopicID) bool { return img.TopicByID(id) == nil && img.WasDeleted(id) })
	if e.share.Unused() {
		s.deleteGroupLocked(e)
		return
	}
	s.tx.Split()
	s.applyEffectsLocked(e, &effects{})
}
