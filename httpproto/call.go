package httpproto

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/schemas/serde"
)

const (
	// maxValueBytes is the limit of the native protocol, whose clients must be able to read every value.
	maxValueBytes = 12_000_000
	// maxControlBytes limits a body that holds no value.
	maxControlBytes = 128 << 10
	// copies is the most copies of a request's or a response's data that exist at a time.
	copies = 4

	maxWait = 30 * time.Second
	// maxDuration limits delays and lifetimes, which thus fit a time.Duration.
	maxDuration = 100 * 365 * 24 * time.Hour

	// clientID is the name of all HTTP clients in Kafka's client quotas.
	clientID = "felix-http"
)

// call is one request.
type call struct {
	s     *Server
	r     *http.Request
	ctx   context.Context // ends when the client disconnects
	query url.Values

	client     *auth.Identity
	caller     *broker.Caller
	credential metadata.ClientCredential
	memory     budget.Reservation
	transfer   *httpserver.Transfer
	subject    *serde.Subject // nil unless the request converts values
}

func (c *call) setClient(client *auth.Identity) {
	c.client, c.caller = client, broker.KafkaCallerOf(client)
	c.caller.Credential, c.caller.Source = c.credential, broker.SourceHTTP
}

// Identity implements service.Client.
func (c *call) Identity() (*auth.Identity, metadata.ClientCredential, error) {
	current, err := c.client.CurrentAt(c.s.opts.TokenNow())
	if err != nil {
		return nil, c.credential, err
	}
	if current != c.client {
		c.setClient(current)
	}
	if c.subject != nil {
		err = c.authorizeSubject(c.subject.Name)
	}
	return current, c.credential, err
}

// reauthorize checks op against the current access rules, after a wait.
func (c *call) reauthorize(op *operation) error {
	current, _, err := c.Identity()
	if err != nil {
		return err
	}
	return c.s.authorize(current, op)
}

func invalidf(format string, args ...any) error {
	return errcode.Newf(errcode.InvalidRequest, format, args...)
}

// parseQuery rejects unknown parameters, because a misspelled key or delay would otherwise be ignored.
func (c *call) parseQuery(allowed []string) (err error) {
	if c.r.URL.RawQuery == "" {
		return nil
	}
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return invalidf("the query is malformed: percent-encode its values")
	}
	for name, values := range c.query {
		if !slices.Contains(allowed, name) {
			return invalidf("unknown query parameter %.64q: this request takes [%s]", name, strings.Join(allowed, ", "))
		}
		if len(values) > 1 && name != "header" {
			return invalidf("the query parameter %s is repeated", name)
		}
	}
	return nil
}

// number returns a query parameter between lowest and highest, or absent if there is none.
func (c *call) number(name string, lowest, highest, absent int64) (int64, error) {
	if !c.query.Has(name) {
		return absent, nil
	}
	n, err := strconv.ParseInt(c.query.Get(name), 10, 64)
	if err != nil {
		n = lowest - 1
	}
	return n, checkRange(name, &n, lowest, highest)
}

// checkRange accepts a nil value.
func checkRange(name string, value *int64, lowest, highest int64) error {
	if value != nil && (*value < lowest || *value > highest) {
		return invalidf("%s must be an integer from %d to %d", name, lowest, highest)
	}
	return nil
}

func millis(n *int64) time.Duration {
	if n == nil {
		return 0
	}
	return time.Duration(*n) * time.Millisecond
}

// body reads the request's body, which is never nil.
func (c *call) body(maxBytes int) ([]byte, error) {
	if encoding := c.r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, unsupportedType("send the body without a Content-Encoding")
	}
	body, err := c.transfer.ReadBody(c.r, maxBytes, c.s.memory, copies)
	switch {
	case errors.Is(err, httpserver.ErrTooLarge):
		return nil, errcode.Newf(errcode.BatchTooLarge, "%w: the limit is %d bytes", err, maxBytes)
	case errors.Is(err, httpserver.ErrNoMemory), errors.Is(err, httpserver.ErrStalled):
		return nil, errcode.Newf(errcode.Overloaded, "%w", err)
	case err != nil:
		return nil, invalidf("%w", err)
	case body == nil:
		return []byte{}, nil
	}
	return body, nil
}

func unsupportedType(message string) error {
	return &apiError{
		HTTP: errcode.HTTP{Status: http.StatusUnsupportedMediaType, Code: "unsupported_media_type"}, message: message,
	}
}

// decode reads a JSON body into v. An empty body leaves v as it is.
func (c *call) decode(v any) error {
	body, err := c.body(maxControlBytes)
	if err != nil || len(body) == 0 {
		return err
	}
	return decodeStrictly(body, v)
}

func jsonResponse(status int, v any) response {
	body, _ := json.Marshal(v) // no response has a type that could fail
	return response{status: status, body: append(body, '\n')}
}

// Reserve implements service.Client.
func (c *call) Reserve(bytes int) error {
	c.s.memory.Release(&c.memory)
	if bytes <= httpserver.SmallBytes {
		return nil
	}
	return c.reserveMore(copies * int64(bytes))
}

// reserveMore adds to the request's memory.
func (c *call) reserveMore(bytes int64) error {
	return httpserver.Reserve(c.ctx, c.s.memory, &c.memory, bytes)
}

// chargeQuota adds bytes to the client's Kafka quota. It fails if that is exceeded, so call it with 0 first.
func (c *call) chargeQuota(rate metadata.QuotaRate, bytes int) error {
	if d := c.s.opts.Broker.Quotas().ChargeClientQuota(c.caller, clientID, rate, bytes); d > 0 {
		return &apiError{
			HTTP: errcode.HTTPQuotaExceeded, message: "the client has exceeded its " + rate.String(), retryAfter: d,
		}
	}
	return nil
}

// openTopic completes op with the topic in the path, and authorizes it. A write may create the topic, if that would
// have the partitions that its records name, and if it does not ask for a topic by ID.
func (c *call) openTopic(op *operation, records ...*newRecord) (*metadata.Topic, error) {
	op.Namespace, op.Name = ids.ParseStreamName(c.r.PathValue("topic"))
	if err := c.s.authorize(c.client, op); err != nil {
		return nil, err
	}
	return c.findTopic(op, records...)
}

// findTopic is the part of openTopic that follows the authorization.
func (c *call) findTopic(op *operation, records ...*newRecord) (*metadata.Topic, error) {
	name := c.r.PathValue("topic")
	t, err := findFresh(c, func(m *metadata.Image) *metadata.Topic {
		return m.Topic(c.client.Tenant, op.Namespace, op.Name)
	})
	writes := op.Kind == opPublish || op.Kind == opPutSchedule
	if t == nil && err == nil && writes && !c.query.Has("topic_id") && c.mayCreate(name, op) {
		count := c.s.opts.Broker.Admin().DefaultPartitions()
		if slices.ContainsFunc(records, func(r *newRecord) bool { return r.partition >= count }) {
			return nil, errcode.Newf(errcode.UnknownShard,
				"the topic %.256q does not exist, and a new one would have only the partitions 0 to %d", name, count-1)
		}
		if _, err := c.parseIdempotencyKey(); err != nil {
			return nil, err // a write that will be rejected must not leave a topic behind
		}
		// A concurrent request may create it first, so the lookup decides.
		createErr := c.s.opts.Broker.Admin().CreateTopic(c.ctx, c.caller, op.Namespace, op.Name)
		if createErr == nil {
			c.s.opts.Audit.Changed(actorOf(c.client), "AutoCreateTopic", "topic:"+name)
		}
		t, err = findFresh(c, func(m *metadata.Image) *metadata.Topic {
			return m.Topic(c.client.Tenant, op.Namespace, op.Name)
		})
		if t == nil && createErr != nil {
			return nil, notCreated(createErr)
		}
	}
	switch {
	case err != nil:
		return nil, err
	case t == nil || t.Internal:
		return nil, errcode.Newf(errcode.UnknownShard, "the topic %.256q does not exist", name)
	case !t.Durable && op.Kind != opPublish:
		return nil, invalidf("the topic is only in memory, so it has no offsets, queues or schedules")
	}
	op.Topic = t.ID
	return t, c.checkTopicID(t)
}

// notCreated converts an error of auto-creation. The client's records have not been stored in any case.
func notCreated(err error) error {
	kind := errcode.NotReady
	if status := errcode.Of(err).HTTP().Status; status < http.StatusInternalServerError {
		kind = errcode.Of(err)
	}
	return errcode.Newf(kind, "the topic does not exist, and cannot be created: %s", errcode.ClientMessage(err))
}

// mayCreate applies the rules for the auto-creation by a Kafka producer.
func (c *call) mayCreate(name string, op *operation) bool {
	return c.s.opts.AutoCreateTopics && metadata.ValidateTopicName(name) == nil &&
		!metadata.IsReservedTopic(op.Namespace, op.Name) && c.caller.MayCreateTopic(op.Namespace, op.Name)
}

// findFresh looks up something of the client's tenant. It may just have been created through another node. A result of
// nil without an error proves that there is no such thing.
func findFresh[T any](c *call, find func(*metadata.Image) *T) (_ *T, err error) {
	image := c.s.opts.Broker.Image()
	found := find(image)
	if found == nil {
		image, err = c.s.opts.Router.FreshImage()
		found = find(image)
	}
	if !image.HasTenant(c.client.Tenant, c.client.Incarnation) {
		return nil, errcode.New(errcode.AuthenticationFailed, "the tenant was deleted")
	}
	if found == nil {
		return nil, err
	}
	return found, nil
}

// checkPartition returns n if t has that partition.
func (c *call) checkPartition(t *metadata.Topic, n int64) (int32, error) {
	if n >= 0 && n < int64(len(t.Partitions)) {
		return int32(n), nil
	}
	if n >= 0 {
		image, err := c.s.opts.Router.FreshImage()
		if err != nil {
			return 0, err
		}
		if fresh := image.TopicByID(t.ID); fresh != nil && n < int64(len(fresh.Partitions)) {
			return 0, errcode.New(errcode.NotReady, "the partition has just been added: try again")
		}
	}
	return 0, errcode.Newf(errcode.UnknownShard, "the topic has only the partitions 0 to %d", len(t.Partitions)-1)
}

func (c *call) partitionNumber() (int64, error) {
	n, err := strconv.ParseInt(c.r.PathValue("partition"), 10, 64)
	if err != nil {
		return 0, invalidf("the partition must be a number")
	}
	return n, nil
}

func (c *call) partitionInPath(t *metadata.Topic) (int32, error) {
	n, err := c.partitionNumber()
	if err != nil {
		return 0, err
	}
	return c.checkPartition(t, n)
}
