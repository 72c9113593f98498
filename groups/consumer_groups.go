package groups

import (
	"cmp"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
)

const (
	// maxConsumerGroupBytes limits the member state of a consumer group, because one batch may have to hold all of it.
	maxConsumerGroupBytes = 24 << 20
	// maxMemberKeyBytes limits the copies of the group's ID in that batch, of which there is one per member.
	maxMemberKeyBytes = 3 << 20
	maxNameBytes      = 1<<15 - 1 // a string in a non-flexible Kafka message
)

var errEmptyGroupID = errcode.New(errcode.InvalidRequest, "the group id must not be empty")

// ConsumerHeartbeatRequest is a Kafka ConsumerGroupHeartbeat request.
type ConsumerHeartbeatRequest struct {
	Key
	consumer.Heartbeat
	User           string // see JoinRequest
	AssignMemberID bool   // v0: a member may join without an ID
	// FindTopics returns the names of the matching topics that the member may describe. It is called without locks.
	FindTopics func(regex string) ([]string, error)
}

// ConsumerHeartbeatResult is the response to a ConsumerHeartbeatRequest.
type ConsumerHeartbeatResult struct {
	Err error
	consumer.Response
	Interval time.Duration
}

// ConsumerHeartbeat handles a heartbeat of the consumer protocol (KIP-848), and calls done once the state in the
// response is committed. A joining member creates the group, or converts a classic or an empty Streams group.
func (c *Coordinator) ConsumerHeartbeat(r *ConsumerHeartbeatRequest, done func(ConsumerHeartbeatResult)) {
	if r.AssignMemberID && r.ID == "" && r.Epoch == roster.JoinEpoch {
		r.ID = rand.Text()
	}
	err := c.validateHeartbeat(r)
	if err == nil {
		err = c.matchRegex(r)
	}
	if err == nil {
		err = c.do(r.Key, func(s *shard) error { return s.consumerHeartbeatLocked(r, done) })
	}
	if err != nil {
		done(ConsumerHeartbeatResult{Err: err})
	}
}

func (c *Coordinator) validateHeartbeat(r *ConsumerHeartbeatRequest) error {
	if strings.TrimSpace(r.Group) == "" {
		return errEmptyGroupID
	}
	return cmp.Or(checkNames(r.Group, r.ID, r.InstanceID, r.RackID), checkNames(r.Topics...), r.Validate())
}

func checkNames(names ...string) error {
	if slices.ContainsFunc(names, func(s string) bool { return len(s) > maxNameBytes }) {
		return errcode.Newf(errcode.InvalidRequest, "names must not exceed %d bytes", maxNameBytes)
	}
	return nil
}

// matchRegex sets r.Match if the member's regex subscription is new or out of date. Matching scans all of the
// tenant's topics, so it runs without the shard's lock.
func (c *Coordinator) matchRegex(r *ConsumerHeartbeatRequest) error {
	match := &consumer.Match{MetadataVersion: c.opts.Image().Version()}
	if r.Regex != nil {
		match.Regex, r.Match = *r.Regex, match
	} else if err := c.visit(shardOf(r.Key), func(s *shard) {
		if e := s.findLocked(r.Key); e != nil && e.consumer != nil {
			match.Regex = e.consumer.StaleRegex(s.tx.Now(), match.MetadataVersion, r.ID)
		}
	}); err != nil {
		return err
	}
	if match.Regex == "" {
		return nil
	}
	topics, err := r.FindTopics(match.Regex)
	match.Topics, r.Match = topics, match
	return err
}

// consumerHeartbeatLocked applies a heartbeat. If it returns an error, it does not call done.
func (s *shard) consumerHeartbeatLocked(r *ConsumerHeartbeatRequest, done func(ConsumerHeartbeatResult)) error {
	if err := s.tx.CheckCapacity(); err != nil {
		return clientError(err)
	}
	if e := s.findLocked(r.Key); r.Epoch != roster.JoinEpoch && (e == nil || e.consumer == nil) {
		return ErrUnknownMember // clients rejoin after this error, whereas ErrGroupNotFound is fatal
	}
	e, err := s.getOrCreateLocked(r.Key, r.User)
	if err != nil {
		return err
	}
	if e.share != nil || e.streams != nil && !e.empty() {
		return e.wrongType()
	}
	res, err := s.stepHeartbeatLocked(e, &r.Heartbeat)
	s.applyEffectsLocked(e, &effects{})
	if err == nil {
		interval := s.c.opts.Image().GroupConfig(r.Tenant, r.Group).HeartbeatInterval()
		s.tx.Reply(func(err error) {
			done(ConsumerHeartbeatResult{Err: clientError(err), Response: res, Interval: interval})
		})
	}
	return err
}

func (s *shard) stepHeartbeatLocked(e *groupEntry, r *consumer.Heartbeat) (consumer.Response, error) {
	env := s.c.consumerEnv(e, s.tx.Now())
	if e.consumer == nil {
		return s.upgradeLocked(env, e, r)
	}
	return e.consumer.Heartbeat(env, r)
}

func (c *Coordinator) consumerEnv(e *groupEntry, now time.Time) *roster.Env {
	img, k := c.opts.Image(), e.key
	return &roster.Env{
		Now: now, SessionTimeout: img.GroupConfig(k.Tenant, k.Group).SessionTimeout(),
		MetadataVersion: img.Version(),
		MaxMembers:      min(cmp.Or(c.limits.maxSize, maxStoredMembers), maxMemberKeyBytes/(len(k.Group)+1)),
		Topic: func(name string) (roster.Topic, bool) {
			if t := topicByName(img, k, name); t != nil {
				return roster.Topic{ID: t.ID, Partitions: len(t.Partitions)}, true
			}
			return roster.Topic{}, false
		},
		Fits: func(used, more int) bool {
			return used+more <= min(c.limits.maxBytes, maxConsumerGroupBytes) && e.account.members.Admit(int64(more))
		},
	}
}

// ConsumerDescription is the result of DescribeConsumer.
type ConsumerDescription struct {
	consumer.Header
	State, Assignor string
	Members         []consumer.Member // without Acquired; Revoking is merged into Assigned
}

// DescribeConsumer describes a consumer group. It fails with GroupIDNotFound for a missing group or one of another
// type.
func (c *Coordinator) DescribeConsumer(k Key) (ConsumerDescription, error) {
	var d ConsumerDescription
	err := c.do(k, func(s *shard) error {
		e := s.findLocked(k)
		if e == nil {
			return ErrGroupNotFound
		}
		g := e.consumer
		if g == nil {
			return e.wrongType()
		}
		d = ConsumerDescription{Header: g.Header, State: g.State(), Assignor: g.Assignor()}
		for _, m := range g.Members() {
			// As in Kafka, a member holds a partition until it has confirmed the revocation.
			held := roster.NewSet(slices.Concat(m.Assigned, m.Revoking))
			d.Members = append(d.Members,
				consumer.Member{Profile: m.Profile, Epoch: m.Epoch, Assigned: held, Target: m.Target})
		}
		return nil
	})
	return d, err
}
