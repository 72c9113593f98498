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
	key, value := p[s.key:s.key+int(max(s.keyLen, 0))], p[s.value:s.value+int(max(s.valueLen, 0))]
	if s.headerCount == 0 && c.Repeats(schemaid.Key, key) && c.Repeats(schemaid.Value, value) {
		return
	}
	s.addSchemaIDs(c, index, p)
}

// addSchemaIDs is the slow path of collectSchemaIDs.
func (s *recordLayout) addSchemaIDs(c *schemaid.Collector, index int, p []byte) {
	var r Record
	s.fillRecord(&r, p)
	var headers schemaid.Headers
	it := r.Headers()
	for h, ok := it.Next(); ok; h, ok = it.Next() {
		headers.Add(h.Key, h.Value)
	}
	c.Add(index, r.Key, r.Value, &headers)
}
