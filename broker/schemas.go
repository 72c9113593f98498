package broker

import (
	"errors"
	"fmt"
	"sync"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// SchemaRegistry is the broker's interface to the schema registry. It must be safe for concurrent use.
type SchemaRegistry interface {
	// FindUnregistered returns the first of uses whose ID is not in t.SchemaSubjects, or nil. It may block for two
	// seconds. An error is retriable.
	FindUnregistered(t *metadata.Topic, uses []schemaid.Use) (*schemaid.Use, error)
}

var errNoSchemaRegistry = errcode.New(errcode.Overloaded, "broker: this node cannot validate schema IDs")

// Schemas enforces the topic configs that require records to have a registered schema. Shard.Append and Broker.Publish
// apply it to every write. It is safe for concurrent use.
type Schemas struct {
	registry   SchemaRegistry
	rejections *schemaRejections
}

// NewRecord is a record that has not been encoded yet. A nil key or value is null.
type NewRecord struct {
	Key, Value []byte
	Headers    []recordbatch.RecordHeader
}

// Check returns the error with which t would reject the schema IDs of records, and counts it. It serves requests that
// must fail before their first write, and works on any broker.
//
// An *errcode.RecordError has the position of the first invalid record. Any other error is retriable. Check blocks for
// up to two seconds if an ID is new to this node.
func (s *Schemas) Check(t *metadata.Topic, records ...NewRecord) error {
	c := acquireCollector(t)
	if c == nil {
		return nil
	}
	defer collectors.Put(c)
	for i, r := range records {
		var headers schemaid.Headers
		for _, h := range r.Headers {
			headers.Add(h.Key, h.Value)
		}
		c.Add(i, r.Key, r.Value, &headers)
	}
	err := s.verify(t, c)
	s.countRejection(t, err)
	return err
}

var collectors = sync.Pool{New: func() any { return new(schemaid.Collector) }}

// acquireCollector returns an element of collectors for a write to t, or nil if t validates nothing.
func acquireCollector(t *metadata.Topic) *schemaid.Collector {
	if !t.Config.ValidatesSchemas() {
		return nil
	}
	c := collectors.Get().(*schemaid.Collector)
	c.Reset(t.Config.Schemas[schemaid.Key].Enabled, t.Config.Schemas[schemaid.Value].Enabled)
	return c
}

// checkBatch is like Check for an uncompressed batch, but counts nothing.
func (s *Schemas) checkBatch(t *metadata.Topic, batch []byte) error {
	c := acquireCollector(t)
	if c == nil {
		return nil
	}
	defer collectors.Put(c)
	if err := recordbatch.CollectSchemaIDs(batch, c); err != nil {
		return err
	}
	return s.verify(t, c)
}

// verify returns the error for the records in c. It can wait, so the caller must not hold a decompression slot or a
// turn in the publish queue.
func (s *Schemas) verify(t *metadata.Topic, c *schemaid.Collector) error {
	if f := c.Fault; f.Err != nil {
		return invalidSchemaID(f.Record, "%s", f.Explain(t.FullName(), t.SchemaSubjects(f.Part)))
	}
	if s.registry == nil {
		return errNoSchemaRegistry
	}
	use, err := s.registry.FindUnregistered(t, c.Uses)
	if use == nil {
		return err
	}
	return invalidSchemaID(use.Record, "the %s has the schema ID %s, but %s requires one that is registered under %s",
		use.Part, use.ID, t.FullName(), t.SchemaSubjects(use.Part))
}

func invalidSchemaID(record int, format string, args ...any) error {
	return &errcode.RecordError{Code: errcode.InvalidRecord, Index: int32(record), Text: fmt.Sprintf(format, args...)}
}

// countRejection counts a write that has failed with a result of verify, unless that is nil or retriable.
func (s *Schemas) countRejection(t *metadata.Topic, err error) {
	if invalid, ok := errors.AsType[*errcode.RecordError](err); ok {
		s.rejections.add(t, invalid.Text)
	}
}
