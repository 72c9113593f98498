package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/schemas/format"
	"github.com/felixlog/felix/schemas/serde"
)

const (
	// schemaCacheTTL is the age at which a schemaCache is emptied. A long tail or search thereby notices new schemas,
	// revoked permissions and the end of an outage.
	schemaCacheTTL = serde.CacheTTL
	// maxSchemaLookups and maxSchemaWait limit the work to fill a schemaCache.
	maxSchemaLookups, maxSchemaWait = serde.MaxLookups, serde.MaxWait
	maxSchemaLoads, maxParsers      = serde.MaxLoads, serde.MaxParsers
	// maxCachedSchemaBytes limits the estimated memory of the schemas in all of a node's caches.
	maxCachedSchemaBytes = serde.MaxCachedBytes
	// maxEncodedBytes is the size of the largest key or value that is decoded.
	maxEncodedBytes = serde.MaxPayloadBytes
)

var (
	errTooManySchemas   = errors.New("these records name too many schemas. Open the record to decode it")
	errSchemaMemory     = errors.New("the console's memory for schemas is in use. Try again, or use felixctl consume")
	errTooLargeToDecode = errors.New("the console decodes at most 1 MiB. Use felixctl consume")
)

// UseSchemaSlots makes c share the node's limits on loading and parsing schemas. Call it before c serves a request.
func (c *Console) UseSchemaSlots(slots *serde.Slots) {
	c.schemaLoads, c.parsers = slots.Loads, slots.Parsers
}

// loadedSchema is the result of a lookup.
type loadedSchema struct {
	schema *format.Decoder
	err    error
}

// encoded is a key or value that names a schema. It is decoded on first use.
type encoded struct {
	loadedSchema
	id            string // ID or GUID
	payload, json []byte
}

// decode returns the JSON form. It returns nil if e is nil, or if decoding fails, which sets e.err.
func (e *encoded) decode() []byte {
	switch {
	case e == nil || e.err != nil:
		return nil
	case len(e.payload) > maxEncodedBytes:
		e.err = errTooLargeToDecode
	case e.json == nil:
		json, err := e.schema.Decode(e.payload)
		if err != nil {
			e.err = fmt.Errorf("schema %s cannot decode the record: %w", e.id, err)
			return nil
		}
		e.json = json
	}
	return e.json
}

func (e *encoded) failed() bool { return e != nil && e.decode() == nil }

// schemaCache holds the schemas of one request, so users never share them. It is safe for concurrent use.
type schemaCache struct {
	request *request
	loading sync.Mutex // serializes load; acquired before mu

	mu      sync.Mutex
	entries map[string]loadedSchema
	since   time.Time      // of the first entry
	bytes   int64          // charged to memory
	memory  *budget.Budget // the user's account in Console.schemaMemory
	waited  time.Duration
	stopped error // why no more schemas are loaded
}

// The entries of a schemaCache that record whether the topic has a subject for its keys or its values. They are the
// suffixes of those subjects, and have no schema.
const keySubject, valueSubject = "-key", "-value"

// attach finds the schemas of rec without I/O. It adds those that must be loaded first to missing.
func (c *schemaCache) attach(rec *record, missing []string) []string {
	get := func(id string) (loadedSchema, bool) {
		loaded, ok := c.get(id)
		if !ok && !slices.Contains(missing, id) {
			missing = append(missing, id)
		}
		return loaded, ok
	}
	find := func(part serde.Part, data []byte, headerName, subject string) *encoded {
		var header []byte
		for _, h := range rec.headers {
			if string(h.name) == headerName {
				header = h.value
			}
		}
		// Split may copy its input. Anything that is cut here is still too large to decode.
		data, header = data[:min(len(data), 2*maxEncodedBytes)], header[:min(len(header), 2*maxEncodedBytes)]
		ref, hasID := serde.Split(part, data, header)
		if !hasID {
			return nil
		}
		status := http.StatusOK
		if ref.NeedsSubject() {
			found, ok := get(subject)
			if !ok {
				return nil
			}
			status = statusOf(found.err)
		}
		if ref.IsChance(status) {
			return nil
		}
		loaded, ok := get(ref.ID)
		e := &encoded{loadedSchema: loaded, id: ref.ID, payload: ref.Payload}
		if ok && ref.HidesFailure(status) && e.failed() {
			return nil
		}
		return e
	}
	rec.encodedKey = find(serde.Key, rec.key, serde.KeyHeader, keySubject)
	rec.encodedValue = find(serde.Value, rec.value, serde.ValueHeader, valueSubject)
	return missing
}

// resolve is like attach, but waits for missing schemas. It returns rec.
func (c *schemaCache) resolve(ctx context.Context, rec *record) *record {
	c.expire(schemaCacheTTL)
	for missing := c.attach(rec, nil); len(missing) > 0; missing = c.attach(rec, nil) {
		c.load(ctx, missing)
	}
	return rec
}

func (c *schemaCache) get(id string) (loadedSchema, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if loaded, ok := c.entries[id]; ok {
		return loaded, true
	}
	return loadedSchema{err: c.stopped}, c.stopped != nil
}

// load ensures that get has a schema or an error for each ID.
func (c *schemaCache) load(ctx context.Context, ids []string) {
	c.loading.Lock()
	defer c.loading.Unlock()
	for _, id := range ids {
		if _, ok := c.get(id); !ok {
			started := time.Now()
			schema, err := c.fetch(ctx, id)
			c.put(id, loadedSchema{schema, registryError(err)}, time.Since(started))
		}
	}
}

func (c *schemaCache) fetch(ctx context.Context, id string) (*format.Decoder, error) {
	ctx, cancel := context.WithTimeout(ctx, maxSchemaWait-c.timeWaited())
	defer cancel()
	slots, slot := c.request.console.schemaLoads, &budget.Reservation{Owner: c.request.owner()}
	if err := slots.Acquire(ctx, slot, 1); err != nil {
		return nil, errRegistryUnavailable
	}
	defer slots.Release(slot)
	registry := newRegistryClient(c.request)
	switch id {
	case keySubject:
		return nil, serde.CheckSubject(ctx, registry, streamName(c.request), serde.Key)
	case valueSubject:
		return nil, serde.CheckSubject(ctx, registry, streamName(c.request), serde.Value)
	}
	unparsed, err := serde.Fetch(ctx, registry, id)
	if err != nil {
		return nil, err
	}
	release, err := c.request.acquireParser(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	schema, err := unparsed.Parse()
	if err != nil {
		return nil, err
	}
	return schema.Decoder(), nil
}

func (c *schemaCache) timeWaited() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waited
}

func (c *schemaCache) put(id string, loaded loadedSchema, waited time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries, c.since = map[string]loadedSchema{}, time.Now()
		c.memory = c.request.console.schemaMemory.For(c.request.owner())
	}
	switch {
	case errors.Is(loaded.err, errRegistryUnavailable):
		c.stopped = loaded.err
	case loaded.schema == nil:
	case c.memory.TryAcquire(int64(loaded.schema.MemoryBytes())):
		c.bytes += int64(loaded.schema.MemoryBytes())
	default:
		loaded = loadedSchema{err: errSchemaMemory}
	}
	c.entries[id] = loaded
	c.waited += waited
	if len(c.entries) >= maxSchemaLookups {
		c.stopped = errTooManySchemas
	}
}

// expire empties the cache if it has reached the given age.
func (c *schemaCache) expire(age time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil || time.Since(c.since) < age {
		return
	}
	if c.bytes > 0 {
		c.memory.Release(c.bytes)
	}
	c.entries, c.bytes, c.waited, c.stopped = nil, 0, 0, nil
}
