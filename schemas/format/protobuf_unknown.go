package format

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// unknownName is the member that lists the fields that a record has and its schema lacks. No field can have this name.
const unknownName = "@unknown"

var errUnknownFields = errors.New(`the fields in "@unknown" are not in the schema, so they cannot be encoded: ` +
	"remove them, or copy the record without decoding it")

// acceptsWireType reports whether the unmarshaller reads a value of type t into f. It keeps others as unknown fields.
func acceptsWireType(f protoreflect.FieldDescriptor, t protowire.Type) bool {
	var scalar protowire.Type
	switch f.Kind() {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return t == protowire.BytesType
	case protoreflect.GroupKind:
		return t == protowire.StartGroupType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		scalar = protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		scalar = protowire.Fixed64Type
	default:
		scalar = protowire.VarintType
	}
	isPacked := f.IsList() && t == protowire.BytesType
	return t == scalar || isPacked
}

// unknownFields returns the values of the unknown fields in root and its nested messages. A key is the path of a
// message and a field's number, as in "items[0].7". w must have scanned root and each Any in it.
func (w *wireBudget) unknownFields(root protoreflect.Message) (map[string][]any, error) {
	if !w.sawUnknown {
		return nil, nil // the traversal would add a fifth to the time of decoding
	}
	fields := map[string][]any{}
	err := protorange.Options{Resolver: w.types}.Range(root, func(path protopath.Values) error {
		last := path.Index(-1)
		if last.Step.Kind() != protopath.UnknownAccessStep {
			return nil
		}
		prefix := strings.TrimPrefix(path.Path[1:path.Len()-1].String()+".", ".")
		for b := last.Value.Bytes(); len(b) > 0; {
			number, wireType, n := protowire.ConsumeField(b)
			if n < 0 {
				return protowire.ParseError(n)
			}
			if w.nameBytes -= len(prefix) + n; w.nameBytes < 0 {
				return fmt.Errorf("%w: the Protobuf message has too many unknown fields", ErrTooLarge)
			}
			_, _, tagBytes := protowire.ConsumeTag(b)
			key := fmt.Sprint(prefix, number)
			fields[key], b = append(fields[key], unknownValue(wireType, b[tagBytes:n])), b[n:]
		}
		return nil
	}, nil)
	return fields, err
}

// unknownValue returns an unsigned number, text, or bytes. The wire format has no more precise type.
func unknownValue(wireType protowire.Type, b []byte) any {
	switch wireType {
	case protowire.VarintType:
		v, _ := protowire.ConsumeVarint(b)
		return v
	case protowire.Fixed32Type:
		v, _ := protowire.ConsumeFixed32(b)
		return v
	case protowire.Fixed64Type:
		v, _ := protowire.ConsumeFixed64(b)
		return v
	case protowire.BytesType:
		if b, _ = protowire.ConsumeBytes(b); utf8.Valid(b) {
			return string(b)
		}
	case protowire.StartGroupType, protowire.EndGroupType:
	}
	return b
}

// withUnknownFields adds unknownName to a compact JSON object.
func withUnknownFields(object []byte, fields map[string][]any) ([]byte, error) {
	if object[0] != '{' { // a well-known type, such as Timestamp
		return nil, errors.New("the record has fields that its schema lacks")
	}
	value, err := json.Marshal(fields, json.Deterministic(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		return nil, err
	}
	if object = object[:len(object)-1]; len(object) > 1 {
		object = append(object, ',')
	}
	return fmt.Appendf(object, "%q:%s}", unknownName, value), nil
}
