package serde

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/schemas/format"
)

// Latest selects the latest version of a subject.
const Latest = -1

// Errors of a Subject. Those for a size limit wrap format.ErrTooLarge.
var (
	// ErrUnknownSchema is wrapped if the subject lacks a version or an ID, or if a reference is missing.
	ErrUnknownSchema = errors.New("unknown schema")
	// ErrDenied is wrapped if the registry has rejected the user.
	ErrDenied = errors.New("the schema registry has denied access")
	// ErrPageFull is wrapped if Decode has not tried a value, because earlier ones have used up a limit. The first value
	// after NextPage never gets it.
	ErrPageFull = errors.New("the page of values is full")

	errTooManySchemas = fmt.Errorf("%w: they name too many schemas", ErrPageFull)
	errTooManyErrors  = fmt.Errorf("%w: too many have failed", ErrPageFull)
)

// Subject converts the values of one request, with the schemas of only one subject. All its exported fields are
// required. It is not safe for concurrent use.
type Subject struct {
	Cache       *Cache
	Name        string
	Owner       budget.Owner
	Incarnation uint64 // of the owner's tenant
	// Registry returns the registry's API, as the request's user sees it.
	Registry func() http.Handler
	// Authorize checks that the user may read a subject to which a schema refers. The caller must check Name itself.
	Authorize func(subject string) error

	slot      budget.Reservation // for a conversion
	failedIDs map[string]error

	lookups    int
	lookupTime time.Duration
	lookupsErr error // why no more schemas are loaded
	// failureTime is spent on values that could not be decoded. A few bytes can expand to megabytes before they fail.
	failureTime time.Duration
	decodesErr  error // why no more values are decoded
}

// Encode converts JSON to a value with a version of the subject, or with Latest. message is as in format.Schema.Encode.
func (s *Subject) Encode(ctx context.Context, version int, json []byte, message string) ([]byte, error) {
	key := s.key()
	key.version = version
	start, lookups := time.Now(), s.lookups
	schema, err := s.lookUp(ctx, key)
	if err != nil {
		return nil, err
	}
	value, err := s.encodeWith(ctx, schema, json, message)
	wasCached := s.lookups == lookups
	if err == nil || version != Latest || !wasCached || errors.Is(err, ErrUnavailable) {
		return value, err
	}
	// The value may be meant for a version that has just been registered, and a client does not repeat a rejected write.
	// Other requests keep using the cached version meanwhile, so a client with bad values cannot delay them.
	current, loadErr := s.loadThroughCache(ctx, key, start)
	if loadErr == nil {
		loadErr = s.checkUsable(current)
	}
	switch {
	case loadErr != nil:
		return nil, loadErr
	case current.digest == schema.digest:
		return nil, err
	}
	return s.encodeWith(ctx, current, json, message)
}

func (s *Subject) encodeWith(ctx context.Context, schema *loaded, json []byte, message string) ([]byte, error) {
	if message != "" && schema.encoder.Type() != format.Protobuf {
		return nil, fmt.Errorf("message applies only to Protobuf, but version %d of %s has the type %s",
			schema.version, s.Name, schema.encoder.Type())
	}
	if err := s.acquireConversion(ctx); err != nil {
		return nil, err
	}
	defer s.Cache.slots.conversions.Release(&s.slot)
	payload, err := schema.encoder.EncodeLimited(json, message)
	switch {
	case errors.Is(err, format.ErrTooLarge):
		return nil, fmt.Errorf("the value is %w", err)
	case err != nil:
		return nil, fmt.Errorf("the value does not match version %d of %s: %w", schema.version, s.Name, err)
	}
	return append(appendPrefix(make([]byte, 0, idPrefixBytes+len(payload)), schema.id), payload...), nil
}

// Converted is a decoded value, with the arguments with which Subject.Encode restores it.
type Converted struct {
	JSON        []byte
	ID, Version int
	Message     string // empty unless the schema is Protobuf
}

// Decode converts a value to JSON. header is the record's last ValueHeader, or nil.
// For each page, MaxLookups and MaxWait limit the lookups, and MaxWait also the time for values that fail.
func (s *Subject) Decode(ctx context.Context, data, header []byte) (Converted, error) {
	if len(data)+len(header) > MaxPayloadBytes {
		return Converted{}, fmt.Errorf("the value is %w to decode: the limit is 1 MiB", format.ErrTooLarge)
	}
	named, payload, err := split(data, header)
	if err != nil {
		return Converted{}, fmt.Errorf("the value %w", err)
	}
	key := s.key()
	key.id = named.String()
	switch {
	case s.failedIDs[key.id] != nil:
		return Converted{}, s.failedIDs[key.id]
	case s.decodesErr != nil:
		return Converted{}, s.decodesErr
	}
	schema, err := s.lookUp(ctx, key)
	if errors.Is(err, ErrPageFull) {
		return Converted{}, err // the next page looks the ID up
	}
	if err != nil {
		if s.failedIDs == nil {
			s.failedIDs = map[string]error{}
		}
		s.failedIDs[key.id] = err
		return Converted{}, err
	}
	if err := s.acquireConversion(ctx); err != nil {
		s.decodesErr = err // every further value would wait as long
		return Converted{}, err
	}
	defer s.Cache.slots.conversions.Release(&s.slot)
	start := time.Now()
	json, err := schema.decoder.DecodeLimited(payload)
	if err != nil {
		if s.failureTime += time.Since(start); s.failureTime > MaxWait {
			s.decodesErr = errTooManyErrors
		}
		return Converted{}, fmt.Errorf("schema %d cannot decode the value: %w", schema.id, err)
	}
	return Converted{JSON: json, ID: schema.id, Version: schema.version, Message: schema.decoder.MessageOf(payload)}, nil
}

// NextPage renews the limits of Decode. It keeps an outage, for which every page would wait again.
func (s *Subject) NextPage() {
	s.lookups, s.lookupTime, s.failureTime = 0, 0, 0
	if errors.Is(s.lookupsErr, ErrPageFull) {
		s.lookupsErr = nil
	}
	if errors.Is(s.decodesErr, ErrPageFull) {
		s.decodesErr = nil
	}
}

func (s *Subject) key() cacheKey {
	return cacheKey{tenant: s.Owner.Tenant, incarnation: s.Incarnation, subject: s.Name}
}

func (s *Subject) acquireConversion(ctx context.Context) error {
	s.slot.Owner = s.Owner
	return acquire(ctx, s.Cache.slots.conversions, &s.slot)
}

// lookUp returns a schema that the user may read, and that could be parsed.
func (s *Subject) lookUp(ctx context.Context, key cacheKey) (_ *loaded, err error) {
	schema, isFresh := s.Cache.peek(key)
	switch {
	case isFresh:
	case s.lookupsErr == nil:
		if schema, err = s.loadThroughCache(ctx, key, time.Time{}); err != nil {
			return nil, err
		}
	case schema == nil:
		return nil, s.lookupsErr
	default: // use the expired one, so that unknown IDs do not keep known ones from being decoded
	}
	if err := s.checkUsable(schema); err != nil {
		return nil, err
	}
	return schema, nil
}

func (s *Subject) checkUsable(schema *loaded) error {
	// Another user may have loaded it, or this one before a permission was revoked.
	for _, subject := range schema.references {
		if err := s.Authorize(subject); err != nil {
			return err
		}
	}
	return schema.err
}

// loadThroughCache makes one lookup, and counts it toward the limits. after is as in Cache.get.
func (s *Subject) loadThroughCache(ctx context.Context, key cacheKey, after time.Time) (*loaded, error) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, MaxWait)
	defer cancel()
	schema, err := s.Cache.get(ctx, key, after, func(ctx context.Context, expired *loaded) (*loaded, error) {
		return s.load(ctx, key, expired)
	})
	s.lookups++
	s.lookupTime += time.Since(start)
	switch {
	case errors.Is(err, ErrUnavailable):
		s.lookupsErr = err
	case s.lookups >= MaxLookups, s.lookupTime >= MaxWait:
		s.lookupsErr = errTooManySchemas
	}
	return schema, err
}

// load fetches a schema, and parses it unless its texts are those of expired.
func (s *Subject) load(ctx context.Context, key cacheKey, expired *loaded) (*loaded, error) {
	slots, loadSlot := s.Cache.slots, &budget.Reservation{Owner: s.Owner}
	fetchCtx := ctx
	if expired != nil {
		var cancel context.CancelFunc
		fetchCtx, cancel = context.WithTimeout(ctx, refreshWait)
		defer cancel()
	}
	if acquire(fetchCtx, slots.Loads, loadSlot) != nil {
		return nil, errNoResponse
	}
	defer slots.Loads.Release(loadSlot) // it limits the texts in memory, so keep it while waiting for a parser

	l := loader{client: newLocalClient(s.Registry()), maxBytes: maxSchemaBytes}
	stored, err := fetchFromSubject(fetchCtx, l.client, key)
	if err != nil {
		return nil, registryError(err)
	}
	unparsed, err := l.fetch(fetchCtx, stored.ID, stored.Schema)
	if err != nil && !errors.Is(err, format.ErrTooLarge) {
		return nil, registryError(err)
	}
	schema := &loaded{id: stored.ID, version: stored.Version}
	for _, ref := range l.seen {
		schema.references = append(schema.references, ref.Subject)
	}
	switch {
	case err != nil || l.bytes > maxSchemaBytes:
		schema.err = fmt.Errorf("schema %d is %w: the limit is 64 KiB, including its references: use a serializer",
			stored.ID, format.ErrTooLarge)
	case expired != nil && expired.digest == unparsed.digest():
		schema.parsed = expired.parsed
	default:
		parseSlot := &budget.Reservation{Owner: s.Owner}
		if err := acquire(ctx, slots.Parsers, parseSlot); err != nil {
			return nil, err
		}
		defer slots.Parsers.Release(parseSlot)
		schema.parsed = unparsed.parseFor(key)
	}
	return schema, nil
}

// fetchFromSubject reads the version or the ID that key names. An ID may be that of a deleted or archived version.
func fetchFromSubject(ctx context.Context, client *sr.Client, key cacheKey) (stored sr.SubjectSchema, _ error) {
	if key.id == "" {
		version := "latest"
		if key.version != Latest {
			version = strconv.Itoa(key.version)
		}
		path := subjectPath(key.subject) + "/versions/" + version
		err := client.Do(ctx, http.MethodGet, path, nil, &stored)
		if statusOf(err) == http.StatusNotFound {
			err = fmt.Errorf("%w: the subject %s has no version %q: register it", ErrUnknownSchema, key.subject, version)
		}
		return stored, err
	}
	err := client.Do(ctx, http.MethodGet, schemaPath(key.id), nil, &stored)
	if err == nil && stored.Subject != key.subject { // the response names only one of the schema's subjects
		var uses []sr.SubjectVersion
		path := schemaPath(strconv.Itoa(stored.ID)) + "/versions"
		err = client.Do(sr.WithParams(ctx, sr.ShowDeleted), http.MethodGet, path, nil, &uses)
		for _, use := range uses {
			if use.Subject == key.subject {
				stored.Subject, stored.Version = use.Subject, use.Version
			}
		}
	}
	// The user may read the subject, so a denial shows that the schema belongs only to others.
	isForeign := statusOf(err) == http.StatusForbidden || err == nil && stored.Subject != key.subject
	if isForeign || statusOf(err) == http.StatusNotFound {
		err = fmt.Errorf("%w: the subject %s has no schema %s", ErrUnknownSchema, key.subject, key.id)
	}
	return stored, err
}

// statusOf returns the HTTP status of a failed request, or 0.
func statusOf(err error) int {
	if e, ok := errors.AsType[*sr.ResponseError](err); ok {
		return e.StatusCode
	}
	return 0
}

// registryError classifies the error of a fetch.
func registryError(err error) error {
	switch status := statusOf(err); {
	case errors.Is(err, ErrUnknownSchema):
		return err
	case status == 0, status == http.StatusTooManyRequests, status == http.StatusServiceUnavailable:
		return errNoResponse
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return fmt.Errorf("%w: %w", ErrDenied, err)
	default:
		return fmt.Errorf("%w: %w", ErrUnknownSchema, err)
	}
}

// digest identifies the ID and all texts of u.
func (u *Unparsed) digest() [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%d %v %q %q", u.id, u.stored.Type, u.stored.Schema, u.sources))
}

// parseFor keeps only the part of the schema that key needs.
func (u *Unparsed) parseFor(key cacheKey) parsed {
	schema, err := u.Parse()
	p := parsed{digest: u.digest()}
	switch {
	case err != nil:
		p.err = fmt.Errorf("schema %d cannot be parsed: %w", u.id, err)
	case key.id == "":
		p.encoder, p.bytes = schema, schema.MemoryBytes()
	default:
		p.decoder = schema.Decoder()
		p.bytes = p.decoder.MemoryBytes()
	}
	if p.bytes > maxEntryBytes {
		err := fmt.Errorf("schema %d is %w: it needs over 32 MiB of memory: use a serializer", u.id, format.ErrTooLarge)
		return parsed{digest: p.digest, err: err}
	}
	return p
}
