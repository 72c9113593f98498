package sqsproto

import (
	"crypto/md5" //nolint:gosec // SDKs compare these sums, which protect nothing
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/ids"
)

// This file has what sent and received messages have in common.

// The headers of a record that hold what SQS has beside the body and the attributes.
const (
	typesHeader = "felix-sqs-types" // a JSON object with the data types other than String, by attribute
	traceHeader = "felix-sqs-trace"

	traceAttribute = "AWSTraceHeader"
)

const (
	stringType, numberType, binaryType = "String", "Number", "Binary"

	maxNameBytes  = 256 // of an attribute or its data type
	maxTokenBytes = 128 // of a group ID or a deduplication ID
)

// attribute is a message attribute. It has one of the two values.
type attribute struct {
	DataType    string
	StringValue string `json:",omitempty"`
	BinaryValue []byte `json:",omitempty"`
}

// baseType returns the data type without its custom label.
func (a *attribute) baseType() string {
	base, _, _ := strings.Cut(a.DataType, ".")
	return base
}

func (a *attribute) value() []byte {
	if a.baseType() == binaryType {
		return a.BinaryValue
	}
	return []byte(a.StringValue)
}

var number = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?$`)

// check returns an error unless SQS would accept a.
func (a *attribute) check(name string) error {
	switch base := a.baseType(); {
	case base != stringType && base != numberType && base != binaryType, len(a.DataType) > maxNameBytes,
		!isText(a.DataType):
		return invalidf("the DataType of the attribute %q must be String, Number or Binary, with an optional label", name)
	case base == binaryType && len(a.BinaryValue) == 0, base != binaryType && a.StringValue == "":
		return invalidf("the attribute %q must have a value of type %s that is not empty", name, base)
	case base == numberType && !number.MatchString(a.StringValue):
		return invalidf("the value of the attribute %q is not a number", name)
	case base == stringType && !isText(a.StringValue):
		return invalidf("the value of the attribute %q has a character that SQS does not allow", name)
	}
	return nil
}

// isText reports whether text has only the characters that SQS allows, which are those of XML 1.0.
func isText(text string) bool {
	// Most bodies are printable ASCII, which needs no decoding.
	plain := 0
	for plain < len(text) && ' ' <= text[plain] && text[plain] < utf8.RuneSelf {
		plain++
	}
	text = text[plain:]
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool {
		return r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == 0xFFFE || r == 0xFFFF
	})
}

// isToken reports whether text is a valid group ID or deduplication ID.
func isToken(text string) bool {
	return text != "" && len(text) <= maxTokenBytes &&
		!strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

// isAttributeName reports whether SQS allows name, and Felix does not use it for a header of its own.
func isAttributeName(name string) bool {
	hasPrefix := func(prefix string) bool {
		return len(name) >= len(prefix) && strings.EqualFold(name[:len(prefix)], prefix)
	}
	return name != "" && len(name) <= maxNameBytes && hasOnly(name, "-_.") && !strings.Contains("."+name+".", "..") &&
		!slices.ContainsFunc([]string{"AWS.", "Amazon.", "felix-", "felix.", "__dlq."}, hasPrefix)
}

func md5Of(data []byte) string {
	sum := md5.Sum(data) //nolint:gosec // see the import
	return hex.EncodeToString(sum[:])
}

func sha256Of(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// md5OfAttributes returns the sum that SDKs compute for the attributes, or "" if there are none.
func md5OfAttributes(attributes map[string]attribute) string {
	if len(attributes) == 0 {
		return ""
	}
	var data []byte
	add := func(field []byte) { data = append(binary.BigEndian.AppendUint32(data, uint32(len(field))), field...) }
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		a, transport := attributes[name], byte(1)
		if a.baseType() == binaryType {
			transport = 2
		}
		add([]byte(name))
		add([]byte(a.DataType))
		data = append(data, transport)
		add(a.value())
	}
	return md5Of(data)
}

// messageID returns a UUID of version 8 (RFC 9562). It depends only on what a mirror preserves.
func messageID(topic string, partition int32, offset ids.Offset, timestampMs int64) string {
	// This runs twice for each message, so it avoids package fmt.
	var buffer [128]byte
	text := append(buffer[:0], topic...)
	for _, n := range [...]int64{int64(partition), int64(offset), timestampMs} {
		text = strconv.AppendInt(append(text, ' '), n, 10)
	}
	id := sha256.Sum256(text)
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80
	text = hex.AppendEncode(buffer[:0], id[:4])
	for _, part := range [...][]byte{id[4:6], id[6:8], id[8:10], id[10:16]} {
		text = hex.AppendEncode(append(text, '-'), part)
	}
	return string(text)
}

func sequenceNumber(offset ids.Offset) string { return fmt.Sprintf("%020d", offset) }
