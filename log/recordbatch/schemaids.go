package recordbatch

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/schemaid"
)

// CollectSchemaIDs adds the records of an uncompressed batch to c, like ValidateOptions.SchemaIDs. The batch needs no
// checksum. It returns an error if the batch is malformed.
func CollectSchemaIDs(batch []byte, c *schemaid.Collector) error {
	h, err := ParseHeader(batch)
	if err != nil {
		return err
	}
	var s recordLayout
	records := batch[HeaderSize:]
	for i := range int(h.RecordCount) {
		if f := s.parse(records, s.end); f != parseOK {
			return rejectRecord(errcode.InvalidRecord, i, "%s", parseMessages[f])
		}
		s.collectSchemaIDs(c, i, records)
	}
	return nil
}

// collectSchemaIDs adds the record to c. p is the buffer that s was parsed from.
func (s *recordLayout) collectSchemaIDs(c *schemaid.Collector, index int, p []byte) {
	var key, value []byte
	if s.keyLen >= 0 {
		key = p[s.key : s.key+int(s.keyLen)]
	}
	if s.valueLen >= 0 {
		value = p[s.value : s.value+int(s.valueLen)]
	}
	if s.headerCount == 0 {
		c.Add(index, key, value, nil)
		return
	}
	var headers schemaid.Headers
	it := HeaderIterator{p[s.headers:s.end], int(s.headerCount)}
	for h, ok := it.Next(); ok; h, ok = it.Next() {
		headers.Add(h.Key, h.Value)
	}
	c.Add(index, key, value, &headers)
}
