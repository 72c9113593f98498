package groups

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// StreamsHeartbeatRequest is a Kafka StreamsGroupHeartbeat request.
type StreamsHeartbeatRequest struct {
	Key
	streams.Heartbeat
	User string // see JoinRequest
	// CreateTopics creates internal topics with the sender's permissions, and returns one result for each. A topic that
	// exists is a success. It is called on another goroutine, possibly after the response, and must not modify topics.
	CreateTopics func(topics []streams.InternalTopic) []error
}

// StreamsHeartbeatResult is the response to a StreamsHeartbeatRequest.
type StreamsHeartbeatResult struct {
	Err error
	streams.Response
}

// StreamsHeartbeat handles a heartbeat of Kafka Streams (KIP-1071), and calls done once the state in the response is
// committed. A joining member creates the group, or converts an empty one that is not a share group.
func (c *Coordinator) StreamsHeartbeat(r *StreamsHeartbeatRequest, done func(StreamsHeartbeatResult)) {
	err := c.validateStreamsHeartbeat(r)
	if err == nil {
		err = c.do(r.Key, func(s *shard) error { return s.streamsHeartbeatLocked(r, done) })
	}
	if err != nil {
		done(StreamsHeartbeatResult{Err: err})
	}
}

func (c *Coordinator) validateStreamsHeartbeat(r *StreamsHeartbeatRequest) error {
	if strings.TrimSpace(r.Group) == "" {
		return errEmptyGroupID
	}
	texts := []string{r.Group, r.ID, r.InstanceID, r.RackID, r.ProcessID}
	if r.Endpoint != nil {
		texts = append(texts, r.Endpoint.Host)
	}
	err := cmp.Or(checkNames(texts...), r.Validate())
	for _, tag := range r.Tags {
		err = cmp.Or(err, checkNames(tag.Key, tag.Value))
	}
	if err != nil || r.Epoch != roster.JoinEpoch {
		return err
	}
	// A node of 0.4.0 could not load the shard that has the group's records.
	if err := metadata.RequireStreams(c.opts.Image()); err != nil {
		return errcode.Newf(errcode.InvalidRequest, "%s", errcode.ClientMessage(err))
	}
	return nil
}

// streamsHeartbeatLocked applies a heartbeat. If it returns an error, it does not call done.
func (s *shard) streamsHeartbeatLocked(r *StreamsHeartbeatRequest, done func(StreamsHeartbeatResult)) error {
	if err := s.tx.CheckCapacity(); err != nil {
		return clientError(err)
	}
	if e := s.findLocked(r.Key); r.Epoch != roster.JoinEpoch && (e == nil || e.streams == nil) {
		return ErrUnknownMember // clients rejoin after this error, whereas ErrGroupNotFound is fatal
	}
	e, err := s.getOrCreateLocked(r.Key, r.User)
	if err != nil {
		return err
	}
	g := e.streams
	if g == nil {
		if e.share != nil || !e.empty() {
			return e.wrongType()
		}
		epoch := e.g.generation
		if previous := e.offsetGroup(); previous != nil {
			epoch, _ = previous.lastChange()
		}
		g = streams.New(epoch)
	}
	wasReady, before := g.Ready, g.Epoch
	res, err := g.Heartbeat(s.c.streamsEnv(e, s.tx.Now()), &r.Heartbeat)
	if err == nil && e.streams == nil {
		s.vacateLocked(e)
		e.streams = g
	}
	s.applyEffectsLocked(e, &effects{}) // also removes a group that was created for a rejected join
	if err != nil {
		return err
	}
	if r.Epoch >= roster.JoinEpoch {
		if wasReady || g.Epoch != before {
			s.c.logNotReady(e.key, res.Statuses)
		}
		s.startCreationLocked(e, r)
	}
	s.tx.Reply(func(err error) { done(StreamsHeartbeatResult{clientError(err), res}) })
	return nil
}

// logNotReady logs the conditions that only a user can end. Missing internal topics are about to be created.
func (c *Coordinator) logNotReady(k Key, statuses []streams.Status) {
	for _, s := range statuses {
		if s.Code == streams.MissingSource || s.Code == streams.WrongPartitions {
			c.events.Warn("a Streams group is not ready", zap.String("tenant", k.Tenant), clientText("group", k.Group),
				zap.String("reason", s.Detail))
		}
	}
}

// startCreationLocked creates the group's missing internal topics in the background, if an attempt is due.
func (s *shard) startCreationLocked(e *groupEntry, r *StreamsHeartbeatRequest) {
	c, g, k, create := s.c, e.streams, e.key, r.CreateTopics
	missing := g.BeginCreation(s.tx.Now())
	if len(missing) == 0 {
		return
	}
	// Close waits only after the shards are closed, so it cannot miss a goroutine that starts under a shard's lock.
	c.wg.Go(func() {
		causes := c.createInternalTopics(k, missing, create)
		if len(causes) > 0 {
			c.metrics.creationFailures.Inc()
			c.events.Warn("cannot create the internal topics of a Streams group", zap.String("tenant", k.Tenant),
				clientText("group", k.Group), zap.String("reason", causes[0]))
		}
		// If the shard has been unloaded or the group deleted, g is unused.
		_ = c.visit(shardOf(k), func(current *shard) {
			if current == s {
				g.EndCreation(s.tx.Now(), causes)
			}
		})
	})
}

// createInternalTopics returns a message for each topic that it could not create.
func (c *Coordinator) createInternalTopics(
	k Key, topics []streams.InternalTopic, create func([]streams.InternalTopic) []error,
) (causes []string) {
	failed := func(t streams.InternalTopic, err error) {
		causes = append(causes, fmt.Sprintf("%s: %.512s", t.Name, errcode.ClientMessage(err)))
	}
	var wanted []streams.InternalTopic
	for _, t := range topics {
		// An empty changelog in place of the mirror's copy would lose the application's state.
		if err := c.AdmitMissing(k, t.Name); err != nil {
			failed(t, err)
		} else {
			wanted = append(wanted, t)
		}
	}
	if len(wanted) == 0 {
		return causes
	}
	for i, err := range create(wanted) {
		if err != nil {
			failed(wanted[i], err)
		}
	}
	return causes
}

// InitialRebalanceDelay returns how long an empty group waits for more members, unless its configs set another time.
func (c *Coordinator) InitialRebalanceDelay() time.Duration { return c.limits.initialRebalanceDelay }

func (c *Coordinator) streamsSettings(k Key) metadata.StreamsSettings {
	return c.opts.Image().GroupConfig(k.Tenant, k.Group).Streams(c.limits.initialRebalanceDelay)
}

func (c *Coordinator) streamsEnv(e *groupEntry, now time.Time) *streams.Env {
	settings := c.streamsSettings(e.key)
	env := &streams.Env{
		Env: *c.consumerEnv(e, now), HeartbeatInterval: settings.HeartbeatInterval, InitialDelay: settings.InitialDelay,
		Standbys: settings.Standbys,
	}
	env.SessionTimeout = settings.SessionTimeout
	return env
}

// StreamsDisconnect reports that a client has closed a connection on which the member has sent a heartbeat. Unless the
// group's configs turn this off, the member then has only seconds to send another.
func (c *Coordinator) StreamsDisconnect(k Key, member string, connection uint64) {
	// Another coordinator has given the member a full session.
	_ = c.visit(shardOf(k), func(s *shard) {
		if e := s.findLocked(k); e != nil && e.streams != nil && c.streamsSettings(k).DetectDisconnects {
			e.streams.Disconnect(c.streamsEnv(e, s.tx.Now()), member, connection)
			s.applyEffectsLocked(e, &effects{})
		}
	})
}

// DescribeStreams describes a Streams group. It fails with GroupIDNotFound for a missing group or one of another type.
func (c *Coordinator) DescribeStreams(k Key) (d streams.Description, err error) {
	err = c.do(k, func(s *shard) error {
		switch e := s.findLocked(k); {
		case e == nil:
			return ErrGroupNotFound
		case e.streams == nil:
			return e.wrongType()
		default:
			d = e.streams.Describe(c.consumerEnv(e, s.tx.Now()))
			return nil
		}
	})
	return d, err
}
