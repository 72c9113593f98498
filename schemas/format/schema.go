package format

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Type is a schema language, named as in the registry's API.
type Type string

// The supported schema languages.
const (
	Avro     Type = "AVRO"
	Protobuf Type = "PROTOBUF"
	JSON     Type = "JSON"
)

// Limits of a schema together with its transitive references.
const (
	MaxBytes      = 1 << 20
	MaxReferences = 100
)

const (
	maxDepth        = 64      // nesting of Protobuf and JSON schemas
	maxRecursion    = 1000    // nesting of Avro schemas, records and comparisons
	maxNameBytes    = 512     // of a qualified name, which is copied for each use
	maxSteps        = 1 << 20 // of one traversal
	maxDecodedBytes = 8 << 20
	maxProblems     = 5
	maxMessageBytes = 400
)

// ErrTooLarge is wrapped by every error for a size, depth or count limit.
var ErrTooLarge = errors.New("too large")

func tooLarge(limit int, unit string) error {
	return fmt.Errorf("%w: the limit is %d %s", ErrTooLarge, limit, unit)
}

// Source is a referenced schema under its reference name.
type Source struct{ Name, Text string }

// Schema is a parsed schema. It is immutable and safe for concurrent use.
type Schema struct {
	typ                          Type
	text, normalized, serialized string
	codec                        codec
	documentBytes                int // the documentMemory of the text and its references
	// These are set only for Protobuf, whose text is not canonical.
	canonical, normalCanonical, numbering string
	hasWrittenEntries                     bool
	// inlined is set for Avro. It is equal for a schema with references and for that schema with them inlined.
	inlined string
}

// codec is the part of a schema that depends on its language.
type codec interface {
	// compare reports problems to c. The writer has the receiver's type.
	compare(c *comparison, writer codec)
	decode(payload []byte) ([]byte, error)
	encode(in *input, message string) ([]byte, error)
}

// Parse parses and validates a schema. refs lists all transitive references, dependencies first. If a name occurs
// twice, the later source wins. An error that does not wrap ErrTooLarge describes an invalid schema to the user.
func Parse(t Type, text string, refs []Source) (*Schema, error) { return parse(t, text, refs, false) }

// ParseLenient is like Parse, but tolerates invalid Avro names and defaults.
func ParseLenient(t Type, text string, refs []Source) (*Schema, error) {
	return parse(t, text, refs, true)
}

func parse(t Type, text string, refs []Source, lenient bool) (s *Schema, err error) {
	defer containFailure(&err)
	available := availableBytes(refs)
	switch {
	case len(refs) > MaxReferences:
		err = tooLarge(MaxReferences, "references")
	case len(text) > available:
		err = tooLarge(MaxBytes, "bytes, including references")
	case !utf8.ValidString(text):
		err = errors.New("the schema is not valid UTF-8")
	case t == Avro:
		s, err = parseAvro(text, refs, lenient)
	case t == Protobuf:
		s, err = parseProtobuf(text, refs)
	case t == JSON:
		s, err = parseJSONSchema(text, refs)
	default:
		err = fmt.Errorf("unknown schema type %q", t)
	}
	if err != nil {
		return nil, err
	}
	// Either form may be stored, and must then parse again.
	if max(len(s.text), len(s.normalized)) > available {
		return nil, errTooLargeFormatted
	}
	s.documentBytes = documentMemory(text)
	for _, ref := range refs {
		s.documentBytes += documentMemory(ref.Text)
	}
	return s, nil
}

// availableBytes returns the size limit of a schema with the given references.
func availableBytes(refs []Source) int {
	available := MaxBytes
	for _, ref := range refs {
		available -= len(ref.Text)
	}
	return available
}

var errTooLargeFormatted = tooLarge(MaxBytes, "bytes after formatting, including references")

// IsStorable reports whether text could be a schema of a supported type, and is within MaxBytes. It does not parse it.
func IsStorable(t Type, text string) bool {
	return (t == Avro || t == Protobuf || t == JSON) && strings.TrimSpace(text) != "" && len(text) <= MaxBytes
}

// containFailure turns a library's panic into an error, and shortens errors that quote large input. Defer it.
func containFailure(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("unsupported input: %v", r)
	}
	if *err != nil && !errors.Is(*err, ErrTooLarge) {
		*err = errors.New(shorten((*err).Error()))
	}
}

func shorten(s string) string {
	if len(s) <= maxMessageBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxMessageBytes/2]+"..."+s[len(s)-maxMessageBytes/2:], "")
}

// Type returns the schema's language.
func (s *Schema) Type() Type { return s.typ }

// Text returns the text to store. Parsing it reproduces it. Protobuf text is returned as it was submitted.
func (s *Schema) Text() string { return s.text }

// Normalized returns the text to store for a client that asks for normalization. Avro and JSON get a fixed key order
// and qualified names. In Protobuf text, the entry messages of maps move after the other messages, because a Java
// serializer with normalize.schemas does not count them in its message indexes.
func (s *Schema) Normalized() string { return s.normalized }

// Canonical returns a form that is equal for equal schemas, and one that also ignores the differences that
// normalization removes. They need not be text. Protobuf schemas with different Numbering differ in both.
func (s *Schema) Canonical() (plain, normal string) {
	return cmp.Or(s.canonical, s.text), cmp.Or(s.normalCanonical, s.normalized)
}

// Numbering is equal for two Protobuf schemas if the same message indexes select the same messages in both. It is empty
// for the other types.
func (s *Schema) Numbering() string { return s.numbering }

// HasWrittenEntries reports whether a Protobuf text writes out the entry message of a map.
func (s *Schema) HasWrittenEntries() bool { return s.hasWrittenEntries }

// Inlined returns a form that is equal for an Avro schema with references and for the same schema with their
// definitions in their place. It is empty for the other types.
func (s *Schema) Inlined() string { return s.inlined }

// Serialized returns a base64 FileDescriptorProto for Protobuf, and Text for the other types.
func (s *Schema) Serialized() string { return s.serialized }

// CanRead returns the first few reasons that s cannot read data written with writer. It returns none if s can.
func (s *Schema) CanRead(writer *Schema) (problems []string) {
	if s.typ != writer.typ {
		return []string{fmt.Sprintf("the reader's type is %s, but the writer's is %s", s.typ, writer.typ)}
	}
	var c comparison
	s.codec.compare(&c, writer.codec)
	if c.steps > maxSteps {
		return []string{"the schemas are too complex to compare"}
	}
	return c.problems
}

// Decode converts the bytes after a record's schema ID to compact JSON.
func (s *Schema) Decode(payload []byte) (json []byte, err error) {
	defer containFailure(&err)
	if len(payload) > maxDecodedBytes {
		return nil, tooLarge(maxDecodedBytes, "bytes")
	}
	json, err = s.codec.decode(payload)
	if len(json) > maxDecodedBytes {
		return nil, tooLarge(maxDecodedBytes, "bytes of JSON")
	}
	return json, err
}

// MessageOf returns the full name of the Protobuf message in a payload for Decode. It returns "" for an invalid
// payload, and for the other types.
func (s *Schema) MessageOf(payload []byte) string {
	if codec, ok := s.codec.(*protoSchema); ok {
		if m, _, err := codec.messageOf(payload); err == nil {
			return string(m.FullName())
		}
	}
	return ""
}

// FullMessageName returns the full name of the Protobuf message that Encode uses for name, or "" if there is none.
func (s *Schema) FullMessageName(name string) string {
	if codec, ok := s.codec.(*protoSchema); ok {
		if m, _, err := codec.messageNamed(name); err == nil {
			return string(m.FullName())
		}
	}
	return ""
}

// Encode validates json and converts it to the bytes after a record's schema ID. message names a Protobuf message;
// the default is the first. Its limits suit a program with one user, so a server must call EncodeLimited instead.
func (s *Schema) Encode(json []byte, message string) (payload []byte, err error) {
	defer containFailure(&err)
	in, err := readInput(s.typ, json, 0)
	if err != nil {
		return nil, err
	}
	in.maxSteps = trustedStepsFactor * maxEncodeSteps * (1 + len(json)/(trustedStepsFactor*MaxEncodeBytes))
	return s.codec.encode(in, message)
}

// comparison collects the problems of one compatibility check and limits its work.
type comparison struct {
	problems []string
	path     []string
	steps    int
}

// spend counts n steps and reports whether the comparison should continue.
func (c *comparison) spend(n int) bool {
	c.steps += n
	if len(c.path) > maxRecursion {
		c.steps = maxSteps + 1
	}
	return c.steps <= maxSteps && len(c.problems) < maxProblems
}

func (c *comparison) push(name string) { c.path = append(c.path, name) }
func (c *comparison) pop()             { c.path = c.path[:len(c.path)-1] }

func (c *comparison) failf(format string, args ...any) {
	if !c.spend(1 + len(c.path)) {
		return
	}
	var names []string
	for _, name := range c.path {
		if name != "" {
			names = append(names, shorten(name))
		}
	}
	c.problems = append(c.problems, shorten("/"+strings.Join(names, "/")+": "+fmt.Sprintf(format, args...)))
}
