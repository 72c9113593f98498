package schemaid

import (
	"errors"
	"fmt"
)

// MaxUses limits the different IDs that a Collector accepts. An ID counts once for keys and once for values.
const MaxUses = 1000

// maxScanned is the number of uses up to which a linear search is faster than a map.
const maxScanned = 8

// ErrTooMany is the Fault of a record with an ID beyond MaxUses.
var ErrTooMany = fmt.Errorf("exceeds the limit of %d different schema IDs in one batch", MaxUses)

// Use is the first appearance of an ID in a batch.
type Use struct {
	ID     ID
	Part   Part
	Record int // the index in the batch
}

// Fault describes a record without a usable ID.
type Fault struct {
	Err    error // ErrTooMany, or an error of FromPrefix or FromHeader
	Part   Part
	Record int
}

// Explain returns the reason for the rejection by a topic that accepts subjects for f.Part.
func (f Fault) Explain(topic string, subjects Subjects) string {
	if errors.Is(f.Err, ErrTooMany) {
		return fmt.Sprintf("the %s %v: check the serializer, or send smaller batches", f.Part, f.Err)
	}
	return fmt.Sprintf("the %s %v, but %s requires one of %s", f.Part, f.Err, topic, subjects)
}

// Headers holds the value of a record's last KeyHeader and ValueHeader, by Part. It is nil if there is none, or if it
// is null, because Confluent's deserializers then read the ID at the start of the data.
type Headers [2][]byte

// Add notes a record's next header, which may have any name.
func (h *Headers) Add(name, value []byte) {
	switch string(name) {
	case KeyHeader:
		h[Key] = value
	case ValueHeader:
		h[Value] = value
	}
}

// Collector gathers the different IDs in the records of a batch. It keeps no reference to them. It is not safe for
// concurrent use.
type Collector struct {
	// Uses is in the order of the records. It is incomplete if there is a fault.
	Uses []Use
	// Fault is that of the first faulty record. Its Err is nil if there is none.
	Fault Fault

	enabled [2]bool          // by Part
	recent  [2]int32         // by Part: a number that is in Uses, or 0
	seen    map[Use]struct{} // the Uses after the first maxScanned, without their Record
}

// Reset prepares c for a batch, and selects the parts that need an ID.
func (c *Collector) Reset(keys, values bool) {
	*c = Collector{Uses: c.Uses[:0], enabled: [2]bool{keys, values}}
}

// Add collects the IDs of a record. A nil key or value is null, and needs none. headers may be nil.
func (c *Collector) Add(record int, key, value []byte, headers *Headers) {
	if c.enabled[Key] && key != nil {
		c.addPart(record, Key, key, headers)
	}
	if c.enabled[Value] && value != nil {
		c.addPart(record, Value, value, headers)
	}
}

// Repeats reports whether a part of a record without headers adds nothing, because it needs no ID or starts with the
// previous one. It can be inlined, and spares most records the call of Add.
func (c *Collector) Repeats(part Part, data []byte) bool {
	if !c.enabled[part] {
		return true
	}
	n := prefixNumber(data)
	return n > 0 && n == c.recent[part]
}

func (c *Collector) addPart(record int, part Part, data []byte, headers *Headers) {
	if c.Fault.Err != nil {
		return
	}
	use := Use{Part: part}
	var err error
	if headers != nil && headers[part] != nil {
		use.ID, _, err = FromHeader(headers[part])
	} else {
		use.ID, _, err = FromPrefix(data)
	}
	if err == nil && !c.has(use) {
		err = c.insert(use, record)
	}
	if err != nil {
		c.Fault = Fault{err, part, record}
		return
	}
	c.recent[part] = use.ID.Number
}

func (c *Collector) has(use Use) bool {
	for i := range min(len(c.Uses), maxScanned) {
		if u := &c.Uses[i]; u.ID == use.ID && u.Part == use.Part {
			return true
		}
	}
	_, found := c.seen[use]
	return found
}

func (c *Collector) insert(use Use, record int) error {
	if len(c.Uses) == MaxUses {
		return ErrTooMany
	}
	if len(c.Uses) >= maxScanned {
		if c.seen == nil {
			c.seen = map[Use]struct{}{}
		}
		c.seen[use] = struct{}{}
	}
	use.Record = record
	c.Uses = append(c.Uses, use)
	return nil
}
