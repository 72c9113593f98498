package format

import "strings"

// These estimate from above the memory that a whole Schema keeps alive. TestSchemaStaysWithinItsEstimate checks them.
const (
	// schemaBytes covers the smallest schema, and its entry in a cache.
	schemaBytes = 8 << 10
	// These apply to the text of an Avro or JSON schema: to each byte, each object and each other value.
	textFactor, objectBytes, valueBytes = 8, 2000, 600
	// patternStepBytes is the memory for a step of measurePattern.
	patternStepBytes = 100
	// qualifiedFactor applies to the size of an Avro schema with qualified names.
	qualifiedFactor = 4
)

// MemoryBytes estimates the memory that s keeps alive, including the parts that encoding compiles on first use. It
// takes time, so call it once. The result is only a lower limit if it exceeds 50 MiB.
func (s *Schema) MemoryBytes() int {
	n := schemaBytes + len(s.text) + len(s.normalized) + len(s.inlined)
	switch codec := s.codec.(type) {
	case *avroSchema:
		n += s.documentBytes + qualifiedFactor*codec.qualifiedBytes
	case *protoSchema:
		n += 2*codec.bytes + len(s.serialized) + len(s.canonical) + len(s.normalCanonical) + len(s.numbering)
	case *jsonSchema:
		var cost validationCost
		for _, source := range codec.patterns {
			measurePattern(source, cost.spend)
		}
		n += s.documentBytes + 2*codec.pathBytes + patternStepBytes*cost.steps
	}
	return n
}

// documentMemory estimates the memory for the decoded and the compiled form of a JSON text. Counting the punctuation
// within strings too only raises the result.
func documentMemory(text string) int {
	return textFactor*len(text) + objectBytes*strings.Count(text, "{") +
		valueBytes*(strings.Count(text, "[")+strings.Count(text, ","))
}
