package serde

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/schemas/format"
)

// The record headers that can identify the schemas of the key and the value.
const (
	KeyHeader   = schemaid.KeyHeader
	ValueHeader = schemaid.ValueHeader
)

const (
	idPrefixBytes = 1 + 4
	// maxCacheBytes is the total size of schema texts at which a Decoder empties its cache. An entry counts as at least
	// minEntryBytes.
	maxCacheBytes = 2 << 20
	minEntryBytes = 1 << 10
	// failureTTL is how long a failed lookup is not repeated.
	failureTTL = 10 * time.Second
)

// Decoded is a key or value that names a schema.
type Decoded struct {
	ID   string      // the schema's ID or GUID
	Type format.Type // empty if the schema could not be loaded
	// Fingerprint selects the same schema in another registry; see Versions.
	Fingerprint string
	Message     string // the full name of a Protobuf message
	JSON        []byte // nil if Err is set
	Err         error
}

// Decoder decodes records and caches their schemas. It is not safe for concurrent use.
type Decoder struct {
	client     *sr.Client
	cache      map[string]cached    // by ID or GUID
	subjects   map[topicPart]cached // the results of CheckSubject
	cacheBytes int
	outage     cached // the latest failure that was not specific to one schema
}

type topicPart struct {
	topic string
	part  Part
}

type cached struct {
	schema      *format.Schema
	fingerprint string
	err         error
	loadedAt    time.Time
}

func (c cached) isValid() bool {
	return c.schema != nil || c.err != nil && time.Since(c.loadedAt) < failureTTL
}

// NewDecoder returns a Decoder that reads schemas with client.
func NewDecoder(client *sr.Client) *Decoder {
	return &Decoder{client: client, cache: map[string]cached{}, subjects: map[topicPart]cached{}}
}

// split returns the ID that data or its header names, and the encoded value. Its errors are those of package schemaid.
func split(data, header []byte) (id schemaid.ID, payload []byte, err error) {
	if data == nil || header == nil {
		return schemaid.FromPrefix(data)
	}
	id, indexes, err := schemaid.FromHeader(header)
	if err != nil || len(indexes) == 0 {
		return id, data, err
	}
	return id, slices.Concat(indexes, data), nil
}

// Decode decodes a key or value of a topic. header is the record's last KeyHeader or ValueHeader, or nil. It returns
// nil if neither names a schema; see Reference.
func (d *Decoder) Decode(ctx context.Context, topic string, part Part, data, header []byte) *Decoded {
	ref, found := Split(part, data, header)
	if !found {
		return nil
	}
	var subjectErr error
	if ref.NeedsSubject() {
		subjectErr = d.checkSubject(ctx, topicPart{topic, part})
	}
	status := statusOf(subjectErr)
	switch {
	case ref.IsChance(status):
		return nil
	case ref.isDoubtful && subjectErr != nil: // a cached schema could decode it, rightly or not
		return &Decoded{ID: ref.ID, Err: subjectErr}
	}
	out := d.decode(ctx, ref)
	if out.Err != nil && ref.HidesFailure(status) {
		return nil
	}
	return out
}

func (d *Decoder) decode(ctx context.Context, ref Reference) *Decoded {
	c := d.lookUp(ctx, ref.ID)
	if c.err != nil {
		return &Decoded{ID: ref.ID, Err: c.err}
	}
	json, err := c.schema.Decode(ref.Payload)
	if err != nil {
		err = fmt.Errorf("schema %s cannot decode the record: %w", ref.ID, err)
		return &Decoded{ID: ref.ID, Type: c.schema.Type(), Err: err}
	}
	return &Decoded{
		ID: ref.ID, Type: c.schema.Type(), Fingerprint: c.fingerprint, Message: c.schema.MessageOf(ref.Payload), JSON: json,
	}
}

func (d *Decoder) checkSubject(ctx context.Context, key topicPart) error {
	c, checked := d.subjects[key]
	switch {
	case checked && c.err == nil, c.isValid():
		return c.err
	case d.outage.isValid():
		return d.outage.err
	}
	d.subjects[key] = d.newEntry(CheckSubject(ctx, d.client, key.topic, key.part))
	return d.subjects[key].err
}

// newEntry returns the entry for the result of a request, and notes an outage.
func (d *Decoder) newEntry(err error) cached {
	c := cached{err: err, loadedAt: time.Now()}
	if status := statusOf(err); err != nil && (status == 0 || status >= http.StatusInternalServerError) {
		d.outage = c
	}
	return c
}

func (d *Decoder) lookUp(ctx context.Context, id string) cached {
	if c := d.cache[id]; c.isValid() {
		return c
	}
	if d.outage.isValid() {
		return d.outage
	}
	var stored sr.Schema
	c := d.newEntry(d.client.Do(ctx, http.MethodGet, schemaPath(id), nil, &stored))
	l := loader{client: d.client, maxBytes: format.MaxBytes}
	if c.err == nil {
		var unparsed *Unparsed
		if unparsed, c.err = l.fetch(ctx, 0, stored); c.err == nil {
			c.schema, c.err = unparsed.Parse()
		}
		if c.err == nil {
			c.fingerprint = unparsed.fingerprint(c.schema)
		}
	}
	if d.cacheBytes > maxCacheBytes {
		clear(d.cache)
		d.cacheBytes = 0
	}
	d.cache[id] = c
	d.cacheBytes += max(l.bytes, minEntryBytes)
	return c
}

func schemaPath(id string) string {
	if isGUID := strings.Contains(id, "-"); isGUID {
		return "/schemas/guids/" + id
	}
	return "/schemas/ids/" + id
}

// loader fetches the references of one schema.
type loader struct {
	client   *sr.Client
	maxBytes int // of all texts
	seen     []sr.SchemaReference
	sources  []format.Source
	bytes    int
}

func (l *loader) fetch(ctx context.Context, id int, s sr.Schema) (*Unparsed, error) {
	if err := l.addReferences(ctx, s); err != nil {
		return nil, err
	}
	return &Unparsed{id: id, stored: s, sources: l.sources}, nil
}

func (l *loader) addReferences(ctx context.Context, s sr.Schema) error {
	l.bytes += len(s.Schema)
	for _, ref := range s.References {
		if slices.Contains(l.seen, ref) {
			continue
		}
		l.seen = append(l.seen, ref)
		if len(l.seen) > format.MaxReferences || l.bytes > l.maxBytes {
			return fmt.Errorf("the schema's references are %w", format.ErrTooLarge)
		}
		target, err := l.client.SchemaByVersion(sr.WithParams(ctx, sr.ShowDeleted), ref.Subject, ref.Version)
		if err == nil {
			err = l.addReferences(ctx, target.Schema)
		}
		if err != nil {
			return err
		}
		l.sources = append(l.sources, format.Source{Name: ref.Name, Text: target.Schema.Schema})
	}
	return nil
}

// Encoder encodes JSON with one schema. It is safe for concurrent use.
type Encoder struct {
	prefix []byte
	schema *format.Schema
}

// NewEncoder returns an Encoder for a version of a subject, or for the latest one if version is -1.
func NewEncoder(ctx context.Context, client *sr.Client, subject string, version int) (*Encoder, error) {
	unparsed, err := FetchVersion(ctx, client, subject, version)
	if err != nil {
		return nil, err
	}
	return unparsed.NewEncoder()
}

// Type returns the schema's language.
func (e *Encoder) Type() format.Type { return e.schema.Type() }

// FullMessageName is like format.Schema.FullMessageName.
func (e *Encoder) FullMessageName(name string) string { return e.schema.FullMessageName(name) }

// Encode is like format.Schema.Encode, but the result starts with the schema's ID.
func (e *Encoder) Encode(json []byte, message string) ([]byte, error) {
	payload, err := e.schema.Encode(json, message)
	return slices.Concat(e.prefix, payload), err
}

// EncodeLimited is like format.Schema.EncodeLimited, but the result starts with the schema's ID.
func (e *Encoder) EncodeLimited(json []byte, message string) ([]byte, error) {
	payload, err := e.schema.EncodeLimited(json, message)
	return slices.Concat(e.prefix, payload), err
}
