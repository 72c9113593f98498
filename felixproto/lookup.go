package felixproto

import (
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/metadata"
)

// cachedLookup caches the topic lookup of a stream's last publish, because the next publish usually has the same
// target.
type cachedLookup struct {
	image             *metadata.Image
	namespace, stream string
	topic             *metadata.Topic
	err               error
}

// resolveTopic authorizes action and returns the topic. It caches the result for publishes.
func (sess *session) resolveTopic(action broker.Action, namespace, name []byte) (*metadata.Topic, error) {
	image := sess.c.s.opts.Broker.Image()
	r := &sess.lastLookup
	if r.image == image && action == broker.StreamPublish && string(namespace) == r.namespace &&
		string(name) == r.stream {
		return r.topic, r.err
	}
	topic, err := sess.authorizeAndLookup(image, action, string(namespace), string(name))
	if action == broker.StreamPublish {
		*r = cachedLookup{image: image, namespace: string(namespace), stream: string(name), topic: topic, err: err}
	}
	return topic, err
}

// authorizeAndLookup checks permission before existence, so that an unauthorized client cannot discover topics.
func (sess *session) authorizeAndLookup(
	image *metadata.Image, action broker.Action, namespace, name string,
) (*metadata.Topic, error) {
	if !sess.caller.Allowed(action, namespace, name) {
		return nil, sess.deny(action.String(),
			auth.Object{Kind: auth.StreamObject, Tenant: sess.original.Tenant, Namespace: namespace, Name: name})
	}
	return sess.lookupTopic(image, namespace, name)
}

// lookupTopic finds a stream of the authenticated tenant. The caller must authorize the request first.
func (sess *session) lookupTopic(image *metadata.Image, namespace, name string) (*metadata.Topic, error) {
	tenant := sess.original.Tenant
	if err := sess.checkTenantExists(image); err != nil {
		return nil, err
	}
	topic := image.Topic(tenant, namespace, name)
	if topic == nil {
		image = sess.freshImage(image)
		topic = image.Topic(tenant, namespace, name)
	}
	switch {
	case topic != nil && !topic.Internal:
		return topic, nil
	case image.Namespace(tenant, namespace) == nil:
		return nil, notFound("namespace not found")
	}
	return nil, notFound("stream not found")
}

// freshImage returns the latest metadata, or old if the authenticated tenant no longer exists in it.
func (sess *session) freshImage(old *metadata.Image) *metadata.Image {
	if image := sess.c.s.opts.Router.FreshImage(); sess.checkTenantExists(image) == nil {
		return image
	}
	return old
}

// checkTenantExists returns an error if the tenant was deleted after the stream authenticated, even if its name has
// been reused.
func (sess *session) checkTenantExists(image *metadata.Image) error {
	if id := sess.original; !image.HasTenant(id.Tenant, id.Incarnation) {
		return notFound("tenant not found")
	}
	return nil
}

// checkSameTenant rejects a request for a tenant other than the authenticated one.
func (sess *session) checkSameTenant(tenant []byte) error {
	if string(tenant) != sess.original.Tenant {
		sess.c.s.opts.Audit.Denied(sess.actor(), "access", "tenant:"+string(tenant))
		return errOtherTenant
	}
	return nil
}

// choosePartition returns the requested partition if there is one, and otherwise routes by key. A nil key means no
// key.
func choosePartition(topic *metadata.Topic, requested wire.Opt[uint32], key []byte) (int32, error) {
	switch {
	case !requested.Set:
		return broker.Route(topic, key, key != nil), nil
	case int64(requested.Value) >= int64(len(topic.Partitions)):
		return 0, errNoShard
	}
	return int32(requested.Value), nil
}

// openShard authorizes action on a stream and returns the shard with the given number.
func (sess *session) openShard(
	action broker.Action, scope *wire.StreamScope, shard uint32,
) (*metadata.Topic, *broker.Shard, error) {
	if err := sess.checkSameTenant([]byte(scope.TenantID)); err != nil {
		return nil, nil, err
	}
	topic, err := sess.resolveTopic(action, []byte(scope.Namespace), []byte(scope.Stream))
	if err != nil {
		return nil, nil, err
	}
	if int64(shard) >= int64(len(topic.Partitions)) {
		return nil, nil, errNoShard
	}
	open, err := sess.c.s.opts.Router.LeaderShard(sess.c.q.Context(), topic, int32(shard))
	return topic, open, err
}

var errNoShard = invalidRequest("the stream has no such shard")
