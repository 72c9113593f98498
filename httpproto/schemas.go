package httpproto

import (
	"errors"
	"math"
	"net/http"
	"slices"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/queue/service"
	"github.com/felixlog/felix/schemas/format"
	"github.com/felixlog/felix/schemas/serde"
)

// maxDecodedResponseBytes limits the JSON of all values in a page. A schema can expand a few bytes to megabytes.
const maxDecodedResponseBytes = service.MaxRecordBytes

// openSubject sets c.subject to that for the values of op's topic, if the client may read it.
func (c *call) openSubject(op *operation) error {
	name := ids.StreamName(op.Namespace, op.Name) + "-value"
	if err := c.authorizeSubject(name); err != nil {
		return err
	}
	c.subject = &serde.Subject{
		Cache: c.s.opts.Schemas, Name: name, Owner: c.client.Owner(), Incarnation: c.client.Incarnation,
		Registry:  func() http.Handler { return c.s.opts.Registry(c.client, c.credential) },
		Authorize: c.authorizeSubject,
	}
	return nil
}

// authorizeSubject must precede each use of a schema, because all users of a tenant share the cached ones.
func (c *call) authorizeSubject(name string) error {
	if c.client.Grants.AllowedSubject(auth.SchemaRead, c.client.Tenant, name) {
		return nil
	}
	object := auth.Object{Kind: auth.SubjectObject, Tenant: c.client.Tenant, Leaf: name}
	c.s.opts.Audit.Denied(actorOf(c.client), auth.SchemaRead.String(), object.String())
	return errcode.Newf(errcode.UnauthorizedTopic, "the request requires the permission %s on %.600s",
		auth.SchemaRead, object)
}

// schemaVersion returns the version with which a write encodes its body, or 0 if it stores the body as it is.
func (c *call) schemaVersion(r *newRecord) (int, error) {
	switch {
	case c.query.Has("message") && (!c.query.Has("schema") || c.query.Get("message") == ""):
		return 0, invalidf("message must name a Protobuf message, and requires schema")
	case !c.query.Has("schema"):
		return 0, nil
	case c.query.Get("tombstone") == "true":
		return 0, invalidf("a tombstone has no value to encode: remove schema")
	case schemaHeader(r.headers) != nil:
		// Readers would take the schema from the header, and the value's prefix for data.
		return 0, invalidf("give either schema or the header %s", serde.ValueHeader)
	case c.query.Get("schema") == "latest":
		return serde.Latest, nil
	}
	version, err := c.number("schema", 1, math.MaxInt32, 0)
	if err != nil {
		return 0, invalidf("schema must be latest, or the number of a version of the subject TOPIC-value")
	}
	return int(version), nil
}

// encodeBody sets the value and the source of r, if the request names a schema.
func (c *call) encodeBody(op *operation, r *newRecord) error {
	version, err := c.schemaVersion(r)
	if version == 0 {
		return err
	}
	if err := c.openSubject(op); err != nil {
		return err
	}
	body, err := c.body(format.MaxEncodeBytes)
	if err != nil {
		return err
	}
	message := c.query.Get("message")
	r.source = body
	if c.r.Header[idempotencyHeader] != nil {
		// JSON has no zero byte, so no other body and message have the same source, and neither has the same JSON
		// without a schema. Before version 4, a repeat may reach a node that adds the zero only with a message.
		if message != "" || c.s.opts.Broker.Image().MetadataVersion() >= metadata.MetadataV4 {
			r.source = slices.Concat(body, []byte{0}, []byte(message))
		}
	}
	if r.value, err = c.subject.Encode(c.ctx, version, body, message); err != nil {
		return conversionError(err)
	}
	if len(r.value) > len(body) { // the schema has added defaults
		return c.Reserve(len(r.value))
	}
	return nil
}

// encodeTick sets the value of d to the encoding of json, if the request names a schema.
func (c *call) encodeTick(op *operation, d *schedule.Definition, json []byte) error {
	version, err := c.schemaVersion(&newRecord{headers: d.Headers})
	switch {
	case err != nil, version == 0 && json == nil:
		return err
	case version == 0, json == nil, d.Value != nil:
		return invalidf("to encode the value, give ?schema and value_json, and neither value nor value_base64")
	}
	if err := c.openSubject(op); err != nil {
		return err
	}
	if d.Value, err = c.subject.Encode(c.ctx, version, json, c.query.Get("message")); err != nil {
		return conversionError(err)
	}
	return nil
}

// checkSchemaIDs returns the error with which a leader would reject one of the records, with its index in the request.
// It counts a rejection if isFinal.
func (c *call) checkSchemaIDs(t *metadata.Topic, records []*newRecord, isFinal bool) error {
	if !t.Config.ValidatesSchemas() {
		return nil
	}
	list := make([]broker.NewRecord, len(records))
	for i, r := range records {
		if !r.found { // otherwise it stays null, which is valid
			list[i] = broker.NewRecord{Key: r.key, Value: r.value, Headers: r.headers}
		}
	}
	if !isFinal {
		return c.s.opts.Broker.Schemas().Peek(t, list...)
	}
	return c.s.opts.Broker.Schemas().Check(t, list...)
}

// conversionError gives an error of a serde.Subject its kind.
func conversionError(err error) error {
	kind := errcode.InvalidRequest
	switch {
	case errors.Is(err, serde.ErrUnavailable):
		kind = errcode.NotReady
	case errors.Is(err, serde.ErrDenied), errcode.Of(err) == errcode.UnauthorizedTopic:
		kind = errcode.UnauthorizedTopic
	case errors.Is(err, serde.ErrUnknownSchema):
		kind = errcode.UnknownShard
	case errors.Is(err, format.ErrTooLarge):
		kind = errcode.BatchTooLarge
	}
	return errcode.New(kind, err.Error())
}

// decodedValue is a value as JSON, or the reason why it could not be decoded.
type decodedValue struct {
	serde.Converted
	err error
}

// decodeValues is encodePage for jsonEncoding. It stops before a job that exceeds a limit only because of the earlier
// ones, and so never before the first. It also returns the first of the schema errors that is temporary.
func (c *call) decodeValues(jobs []service.Job, format jobFormat) (objects [][]byte, temporary error) {
	c.subject.NextPage()
	decodedBytes, reservedBytes := 0, httpserver.SmallBytes
	var noMemory error // every further value would wait as long
	for i := range jobs {
		r, v := jobs[i].Record, decodedValue{err: noMemory}
		if r == nil || r.Value == nil {
			objects = append(objects, jsonEncoding.encode(&jobs[i], format, nil))
			continue
		}
		if v.err == nil {
			v.Converted, v.err = c.subject.Decode(c.ctx, r.Value, schemaHeader(r.Headers))
		}
		decodedBytes += len(v.JSON)
		isFull := errors.Is(v.err, serde.ErrPageFull) || decodedBytes > maxDecodedResponseBytes
		if isFull && i > 0 {
			break
		}
		if decodedBytes > reservedBytes && noMemory == nil {
			more := max(decodedBytes-reservedBytes, min(reservedBytes, service.PageBytes))
			if i == 0 {
				noMemory = c.reserveMore(copies * int64(more))
			} else if !c.s.memory.TryAcquire(&c.memory, copies*int64(more)) {
				break
			}
			reservedBytes, v.err = reservedBytes+more, noMemory
		}
		switch {
		case v.err == nil, temporary != nil:
		case errors.Is(v.err, serde.ErrUnavailable):
			temporary = conversionError(v.err)
		case errcode.Of(v.err) == errcode.Overloaded:
			temporary = v.err
		}
		objects = append(objects, jsonEncoding.encode(&jobs[i], format, &v))
	}
	return objects, temporary
}

// schemaHeader returns the value of the last serde.ValueHeader, or nil.
func schemaHeader(headers []recordbatch.RecordHeader) []byte {
	for _, h := range slices.Backward(headers) {
		if string(h.Key) == serde.ValueHeader {
			return h.Value
		}
	}
	return nil
}
