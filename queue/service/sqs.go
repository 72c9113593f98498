package service

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// maxLookups limits how often a request looks up a queue that others keep creating and deleting.
const maxLookups = 4

var errContended = errcode.New(errcode.NotReady, "the queue is being created and deleted at the same time: try again")

// SQS runs one request for the queues that have the names and the life cycle of Amazon SQS. Each name must be a valid
// Kafka topic name. The error for a missing or deleted queue has the kind GroupIDNotFound.
type SQS struct {
	s      *Queues
	ctx    context.Context //nolint:containedctx // that of the request
	client Client
}

// SQSProtocol names the SQS API in the audit log.
const SQSProtocol = "sqs"

// SQS returns the handle for one request.
func (s *Queues) SQS(ctx context.Context, c Client) SQS { return SQS{s, ctx, c} }

func (r SQS) session(t *metadata.Topic) *Session {
	return r.s.Session(r.ctx, r.client, SQSProtocol, t, metadata.SQSGroup)
}

// authorize returns the client if it may perform a on the named queue.
func (r SQS) authorize(a auth.QueueAction, name string) (*auth.Identity, error) {
	id, _, err := r.client.Identity()
	if err != nil {
		return nil, err
	}
	namespace, stream := ids.ParseStreamName(name)
	if _, err := r.s.Check(id, SQSProtocol, a, namespace, stream, metadata.SQSGroup); err != nil {
		// A dot in the name starts a namespace, which the user of an SQS client does not expect.
		return nil, errcode.Newf(errcode.Of(err), "queue %s is the stream %s/%s: %s",
			name, namespace, stream, errcode.ClientMessage(err))
	}
	return id, nil
}

// Allows reports whether the client may perform a on q. It writes no denial to the audit log.
func (r SQS) Allows(a auth.QueueAction, q *metadata.SQSQueue) bool {
	id, _, err := r.client.Identity()
	if err != nil {
		return false
	}
	_, denial := Authorize(id, a, q.Topic.Namespace, q.Topic.Name, metadata.SQSGroup)
	return denial == nil
}

// lookup returns the named queue in m, unless that belongs to a later tenant of the same name.
func lookup(m *metadata.Image, id *auth.Identity, name string) *metadata.SQSQueue {
	if !m.HasTenant(id.Tenant, id.Incarnation) {
		return nil
	}
	return m.SQSQueue(id.Tenant, name)
}

// Find returns the named queue as it is after all completed changes, if the client may perform a on it. Without the
// controllers, it returns the queue that this node knows.
func (r SQS) Find(a auth.QueueAction, name string) (*metadata.SQSQueue, error) {
	id, err := r.authorize(a, name)
	if err != nil {
		return nil, err
	}
	q, err := r.findFresh(id, name)
	if err == nil && r.deleted(q)[0] {
		return nil, metadata.ErrNoSQSQueue
	}
	return q, err
}

// deleted reports for each queue whether another protocol has deleted it, which leaves its settings. A framework
// creates a queue only if it does not find it. One whose leader does not respond counts as existing.
func (r SQS) deleted(queues ...*metadata.SQSQueue) []bool {
	gone := make([]bool, len(queues))
	eachPartition(r.ctx, len(queues), func(ctx context.Context, i int32) error {
		if err := ctx.Err(); err != nil { // a local leader would still wait for its commit
			return err
		}
		info, err := r.s.opts.Cluster.describe(ctx, queues[i].Topic.Shard(0), metadata.SQSGroup)
		gone[i] = err == nil && info.Retired
		return err
	})
	return gone
}

func (r SQS) findFresh(id *auth.Identity, name string) (*metadata.SQSQueue, error) {
	m, err := r.s.opts.Router.FreshImage()
	switch q := lookup(m, id, name); {
	case q != nil:
		return q, nil
	case err != nil: // an image that may be stale proves no absence
		return nil, err
	}
	return nil, metadata.ErrNoSQSQueue
}

// Use calls run with the named queue, if the client may perform a on it. If run finds that queue deleted, and another
// has replaced it, Use calls run again.
func (r SQS) Use(a auth.QueueAction, name string, run func(*metadata.SQSQueue, *Session) error) error {
	id, err := r.authorize(a, name)
	if err != nil {
		return err
	}
	q := lookup(r.s.opts.Broker.Image(), id, name)
	if q == nil {
		if q, err = r.findFresh(id, name); err != nil {
			return err
		}
	}
	for range maxLookups {
		runErr := run(q, r.session(q.Topic))
		if q.Topic.ReadOnly() && errcode.Of(runErr) == errcode.PolicyViolation {
			return untilPromotion(runErr)
		}
		if !MayBeDeleted(runErr) {
			return runErr
		}
		used := q.Topic.ID
		if q, err = r.findFresh(id, name); err != nil {
			return err
		}
		if q.Topic.ID == used {
			return runErr
		}
	}
	return errContended
}

// untilPromotion makes the rejection of a standby retriable. A framework's worker exits after any other error.
func untilPromotion(err error) error {
	return errcode.New(errcode.NotReady, errcode.ClientMessage(err))
}

// MayBeDeleted reports whether err proves that a request was not applied, and can mean that its queue was deleted.
func MayBeDeleted(err error) bool {
	kind := errcode.Of(err)
	return err != nil && (kind == errcode.GroupIDNotFound || kind == errcode.UnknownShard ||
		errors.Is(err, route.ErrStaleRoute))
}

// List returns the sorted names of the queues that the client may find.
func (r SQS) List(prefix string) (names []string, _ error) {
	id, _, err := r.client.Identity()
	if err != nil {
		return nil, err
	}
	m, err := r.s.opts.Router.FreshImage()
	if err != nil { // a framework would create the queues that the list lacks
		return nil, err
	}
	var queues []*metadata.SQSQueue
	for c := range m.GroupConfigs(id.Tenant) {
		if !c.IsSQS() {
			continue
		}
		name := m.TopicByID(c.Topic).FullName()
		if q := lookup(m, id, name); q != nil && strings.HasPrefix(name, prefix) && r.Allows(auth.FindQueue, q) {
			queues = append(queues, q)
		}
	}
	for i, gone := range r.deleted(queues...) {
		if !gone {
			names = append(names, queues[i].Topic.FullName())
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// Create creates the named queue with the attributes of cmd, and its topic if that is missing. It returns the queue if
// that existed already, and then changes no attribute. A repeat completes an interrupted call.
func (r SQS) Create(name string, cmd metadata.ChangeSQSQueue) (existing *metadata.SQSQueue, _ error) {
	id, err := r.authorize(auth.ChangeQueueSettings, name)
	if err != nil {
		return nil, err
	}
	namespace, stream := ids.ParseStreamName(name)
	for range maxLookups {
		m, stale := r.s.opts.Router.FreshImage()
		t := m.Topic(id.Tenant, namespace, stream)
		switch existing = lookup(m, id, name); {
		case existing != nil:
			existing, err = r.createAgain(m, existing, cmd)
		case stale != nil:
			return nil, stale
		case t == nil:
			err = r.createTopic(name, cmd)
		default:
			err = r.adopt(t, cmd)
		}
		isCopied := t != nil && t.ReadOnly() || t == nil && m.MirrorReserving(r.ctx, id.Tenant, name) != nil
		if isCopied && errcode.Of(err) == errcode.PolicyViolation { // the mirror may be about to copy the queue
			return nil, untilPromotion(err)
		}
		// After these, another request has created or deleted the queue or its topic.
		if errcode.Of(err) != errcode.TopicExists && !MayBeDeleted(err) {
			return existing, err
		}
	}
	return nil, errContended
}

// createAgain is Create for a queue that m has. It returns q unless that was deleted through another protocol.
func (r SQS) createAgain(
	m *metadata.Image, q *metadata.SQSQueue, cmd metadata.ChangeSQSQueue,
) (existing *metadata.SQSQueue, _ error) {
	t := q.Topic
	if t.ReadOnly() { // its mirror sets the position and the attributes
		return q, nil
	}
	ctx, cancel := context.WithTimeout(r.ctx, partitionsTimeout)
	defer cancel()
	info, _ := r.s.opts.Cluster.describe(ctx, t.Shard(0), metadata.SQSGroup) // without a leader, start fails too
	if info.Retired {
		// Its creator need not have the permission to change the topic. The reported period alone proves nothing, because
		// it is limited to the range of SQS, and may be a default that spares unfinished messages.
		isSet := t.Overrides["retention.ms"] == strconv.FormatInt(1000*cmd.RetentionSeconds, 10)
		if isSet || !q.OwnsTopic() && cmd.RetentionSeconds == metadata.SQSRetentionSeconds(t) {
			cmd.RetentionSeconds = 0
		}
		if err := r.apply("CreateQueue", onTopic(cmd, metadata.ConfigureSQSQueue, t)); err != nil {
			return nil, err
		}
		return nil, r.start(t)
	}
	// A dead-letter queue that has been created again has lost its opt-in. One whose owner has opted out stays so.
	name := cmd.DeadLetterTopic()
	target := metadata.DisabledDeadLetterTopic(m, t.Tenant, name)
	if name == q.Config.DeadLetterTopic() && target != nil && target.Overrides[metadata.ConfigAcceptsDeadLetters] == "" {
		optIn := metadata.ChangeSQSQueue{Settings: []kafkaconfig.ConfigChange{
			{Name: metadata.QueueDeadLetterTopic, Op: kafkaconfig.ConfigSet, Value: name},
		}}
		// The application must start even if it may not do this. Status reports the dead letters that wait.
		err := r.apply("CreateQueue", onTopic(optIn, metadata.ConfigureSQSQueue, t))
		if MayBeDeleted(err) || err != nil && errcode.Of(err).Info().Retriable { // a repeat can succeed
			return nil, err
		}
	}
	return q, r.start(t)
}

// start makes the queue on t keep the messages that are sent from now on.
func (r SQS) start(t *metadata.Topic) error { return r.session(t).manage(start) }

func (r SQS) createTopic(name string, cmd metadata.ChangeSQSQueue) error {
	cmd.Action, cmd.Topic = metadata.CreateSQSQueue, metadata.NewTopic{ReplicationFactor: -1}
	cmd.Topic.Namespace, cmd.Topic.Name = ids.ParseStreamName(name)
	if err := r.apply("CreateQueue", cmd); err != nil {
		return err
	}
	id, _, err := r.client.Identity()
	if err != nil {
		return err
	}
	q := lookup(r.s.opts.Broker.Image(), id, name)
	if q == nil { // it has been deleted already
		return nil
	}
	return r.start(q.Topic)
}

// adopt starts the queue last, so that one that the controller rejects keeps no records. A deleted queue starts at the
// end, but skips no message, because Session.Publish fails until then.
func (r SQS) adopt(t *metadata.Topic, cmd metadata.ChangeSQSQueue) error {
	if err := r.apply("CreateQueue", onTopic(cmd, metadata.AdoptSQSQueue, t)); err != nil {
		return err
	}
	return r.start(t)
}

// Configure applies the attributes of cmd to the named queue.
func (r SQS) Configure(name string, cmd metadata.ChangeSQSQueue) error {
	return r.Use(auth.ChangeQueueSettings, name, func(q *metadata.SQSQueue, _ *Session) error {
		return r.apply("SetQueueAttributes", onTopic(cmd, metadata.ConfigureSQSQueue, q.Topic))
	})
}

// Purge is Session.Purge for the named queue.
func (r SQS) Purge(name string) error {
	return r.Use(auth.ManageQueue, name, func(q *metadata.SQSQueue, x *Session) error {
		err := x.Purge()
		if err == nil {
			r.s.opts.Audit.Changed(r.actor(), "PurgeQueue", x.header.Grant.Object().String())
		}
		return err
	})
}

// Delete deletes the named queue, with its topic if that was created for it.
func (r SQS) Delete(name string) error {
	return r.Use(auth.ChangeQueueSettings, name, func(q *metadata.SQSQueue, x *Session) error {
		cmd := onTopic(metadata.ChangeSQSQueue{}, metadata.DeleteSQSQueue, q.Topic)
		if err := r.check(cmd); err != nil {
			return err
		}
		// Without the controllers, the queue would be left with its messages deleted and its topic in place.
		if _, err := r.s.opts.Router.FreshImage(); err != nil {
			return err
		}
		if q.Topic.ReadOnly() { // the controller rejects this, and names the remedy
			return r.apply("DeleteQueue", cmd)
		}
		// A topic that is deleted needs the marker too. Its leader may learn of that late, and would meanwhile accept the
		// messages for a new queue of this name.
		err := x.manage(retire)
		if err == nil {
			err = r.apply("DeleteQueue", cmd)
		}
		if err != nil && !MayBeDeleted(err) {
			return errcode.Newf(errcode.Unacknowledged, "repeat the deletion: %s", errcode.ClientMessage(err))
		}
		return err
	})
}

func onTopic(cmd metadata.ChangeSQSQueue, a metadata.SQSAction, t *metadata.Topic) metadata.ChangeSQSQueue {
	cmd.Action, cmd.Topic = a, metadata.NewTopic{ID: t.ID, Namespace: t.Namespace, Name: t.Name}
	return cmd
}

func (r SQS) actor() audit.Actor {
	id, _, err := r.client.Identity()
	if err != nil {
		return audit.Actor{Protocol: SQSProtocol}
	}
	return audit.Actor{Protocol: SQSProtocol, Address: id.Address, Tenant: id.Tenant, Principal: id.Principal}
}

func (r SQS) caller() (*broker.Caller, error) {
	id, credential, err := r.client.Identity()
	if err != nil {
		return nil, err
	}
	caller := broker.KafkaCallerOf(id)
	caller.Credential = credential
	return caller, nil
}

func topicObject(cmd *metadata.ChangeSQSQueue) string {
	return "topic:" + ids.StreamName(cmd.Topic.Namespace, cmd.Topic.Name)
}

// check authorizes cmd before a step that must precede it.
func (r SQS) check(cmd metadata.ChangeSQSQueue) error {
	caller, err := r.caller()
	if err == nil {
		_, err = r.s.opts.Broker.Admin().AuthorizeSQSChange(caller, cmd)
	}
	if errcode.Of(err) == errcode.UnauthorizedTopic {
		r.s.opts.Audit.Denied(r.actor(), "ChangeSQSQueue", topicObject(&cmd))
	}
	return err
}

func (r SQS) apply(operation string, cmd metadata.ChangeSQSQueue) error {
	// The authorization depends on the dead-letter queue, which may just have been created through another node.
	if cmd.DeadLetterTopic() != "" {
		_, _ = r.s.opts.Router.FreshImage() // without the controllers, the command fails anyway
	}
	caller, err := r.caller()
	if err != nil {
		return err
	}
	switch err = r.s.opts.Broker.Admin().ChangeSQSQueue(r.ctx, caller, cmd); {
	case err == nil, route.Unconfirmed(err):
		r.s.opts.Audit.Changed(r.actor(), operation, topicObject(&cmd), zap.Error(err))
	case errcode.Of(err) == errcode.UnauthorizedTopic:
		r.s.opts.Audit.Denied(r.actor(), operation, topicObject(&cmd))
	}
	return err
}
