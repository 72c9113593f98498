package broker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/schemaid"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// SchemaRegistry is the broker's interface to the schema registry. It must be safe for concurrent use.
type SchemaRegistry interface {
	// FindUnregistered returns, in order, the uses whose IDs are not in t.SchemaSubjects. With an error, which is
	// retriable, it returns those that may not be. It takes up to schemaid.MaxUses, and may block for four seconds.
	FindUnregistered(t *metadata.Topic, uses []schemaid.Use) ([]schemaid.Use, error)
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
// up to four seconds if an ID is new to this node.
func (s *Schemas) Check(t *metadata.Topic, records ...NewRecord) error {
	err := s.Peek(t, records...)
	s.countRejection(t, err)
	return err
}

// Peek is like Check, but counts nothing. It is for records that may be repeats of stored ones.
func (s *Schemas) Peek(t *metadata.Topic, records ...NewRecord) error {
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
	return s.verify(t, c)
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

// checkEach returns the error for each record of an uncompressed batch, or nil if all are valid. It counts nothing.
func (s *Schemas) checkEach(t *metadata.Topic, batch []byte) ([]error, error) {
	if s.checkBatch(t, batch) == nil {
		return nil, nil
	}
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return nil, err
	}
	c := acquireCollector(t)
	defer collectors.Put(c)
	var errs []error
	usedBy := map[schemaid.Use][]int{} // the keys have no Record
	records := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
	for i := 0; records.Next(); i++ {
		var headers schemaid.Headers
		all := records.Record.Headers()
		for header, more := all.Next(); more; header, more = all.Next() {
			headers.Add(header.Key, header.Value)
		}
		c.Reset(t.Config.Schemas[schemaid.Key].Enabled, t.Config.Schemas[schemaid.Value].Enabled)
		c.Add(i, records.Record.Key, records.Record.Value, &headers)
		errs = append(errs, faultError(t, c.Fault))
		for _, use := range c.Uses {
			use.Record = 0
			usedBy[use] = append(usedBy[use], i)
		}
	}
	for uses := range slices.Chunk(slices.Collect(maps.Keys(usedBy)), schemaid.MaxUses) {
		rejected, err := s.findUnregistered(t, uses)
		for _, use := range rejected {
			for _, i := range usedBy[use] {
				errs[i] = cmp.Or(errs[i], err, unregisteredError(t, use, i))
			}
		}
	}
	return errs, records.Err()
}

// verify returns the error for the records in c. It can wait, so the caller must not hold a decompression slot or a
// turn in the publish queue.
func (s *Schemas) verify(t *metadata.Topic, c *schemaid.Collector) error {
	if err := faultError(t, c.Fault); err != nil {
		return err
	}
	rejected, err := s.findUnregistered(t, c.Uses)
	if err != nil || len(rejected) == 0 {
		return err
	}
	return unregisteredError(t, rejected[0], rejected[0].Record)
}

func (s *Schemas) findUnregistered(t *metadata.Topic, uses []schemaid.Use) ([]schemaid.Use, error) {
	if s.registry == nil {
		return uses, errNoSchemaRegistry
	}
	return s.registry.FindUnregistered(t, uses)
}

// faultError returns nil if f is no fault.
func faultError(t *metadata.Topic, f schemaid.Fault) error {
	if f.Err == nil {
		return nil
	}
	return invalidSchemaID(f.Record, "%s", f.Explain(t.FullName(), t.SchemaSubjects(f.Part)))
}

func unregisteredError(t *metadata.Topic, use schemaid.Use, record int) error {
	return invalidSchemaID(record, "the %s has the schema ID %s, but %s requires one that is registered under %s",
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
