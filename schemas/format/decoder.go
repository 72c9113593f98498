package format

import (
	"encoding/json"
	"unsafe"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// These estimate from above the memory that a Decoder keeps alive. TestDecoderStaysWithinItsEstimate checks them.
const (
	// decoderBytes covers the Decoder, and its entry in a cache.
	decoderBytes = 1 << 10
	// attributeMapBytes is the size of a small map with its values.
	attributeMapBytes = 512
	// symbolBytes is the size of an enum's symbol without its text, with the spare capacity of the list.
	symbolBytes = 64
	// protoElementBytes covers the descriptor of one declaration or option, without its name.
	protoElementBytes = 768
	// protoSizeFactor applies to the encoded size of a file, because names are also kept in their JSON and text forms.
	protoSizeFactor = 4
)

// Decoder is the part of a Schema that decodes records. A whole Schema can take more than a hundred times the memory of
// its text, so a server caches only this. It is immutable and safe for concurrent use.
type Decoder struct {
	schema Schema // has only typ and a codec that can decode
	bytes  int
}

// Decoder returns a Decoder that does not refer to the rest of s.
func (s *Schema) Decoder() *Decoder {
	d := &Decoder{schema: Schema{typ: s.typ}, bytes: decoderBytes}
	switch codec := s.codec.(type) {
	case *avroSchema:
		d.schema.codec = &avroSchema{root: d.copyAvroType(codec.root, map[*avroType]*avroType{})}
	case *protoSchema:
		d.schema.codec = codec
		d.bytes += codec.bytes
	case *jsonSchema:
		d.schema.codec = &jsonSchema{} // decoding does not validate
	}
	return d
}

// Type returns the schema's language.
func (d *Decoder) Type() Type { return d.schema.typ }

// Decode is like Schema.Decode.
func (d *Decoder) Decode(payload []byte) (json []byte, err error) { return d.schema.Decode(payload) }

// MessageOf is like Schema.MessageOf.
func (d *Decoder) MessageOf(payload []byte) string { return d.schema.MessageOf(payload) }

// DecodeLimited is like Decode, for JSON that is embedded in a larger document. It rejects a result that could make a
// parser fail on that whole document: one that EncodeLimited would reject for its nesting, numbers, names or strings.
func (d *Decoder) DecodeLimited(payload []byte) (json []byte, err error) {
	defer containFailure(&err)
	if json, err = d.Decode(payload); err != nil {
		return nil, err
	}
	if _, err := (&jsonReader{depthLimit: maxDepth, discards: true}).read(json); err != nil {
		return nil, err
	}
	return json, nil
}

// MemoryBytes estimates the memory that d keeps alive.
func (d *Decoder) MemoryBytes() int { return d.bytes }

// descriptorMemory estimates the memory of the runtime's descriptors for a file.
func descriptorMemory(file *descriptorpb.FileDescriptorProto) (bytes int) {
	_ = protorange.Range(file.ProtoReflect(), func(path protopath.Values) error { // it never fails
		element, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
		if !ok {
			return nil
		}
		bytes += protoElementBytes + len(file.GetPackage())
		if len(as[*messageProto](element.Interface()).GetField()) > 0 {
			bytes += protoElementBytes // for the indexes of its fields
		}
		for _, scope := range path.Values { // the qualified name has the names of the enclosing declarations
			if m, ok := scope.Interface().(protoreflect.Message); ok {
				if named, ok := m.Interface().(interface{ GetName() string }); ok {
					bytes += len(named.GetName())
				}
			}
		}
		return nil
	})
	return bytes + protoSizeFactor*proto.Size(file)
}

// copyAvroType copies t, which may be nil, without the attributes that decoding does not read. Those hold the schema's
// whole JSON. It adds the copy's size to d.bytes, twice, because the allocator rounds sizes up.
func (d *Decoder) copyAvroType(t *avroType, copies map[*avroType]*avroType) *avroType {
	if t == nil || copies[t] != nil {
		return copies[t]
	}
	c := &avroType{kind: t.kind, name: t.name}
	copies[t] = c
	size := int(unsafe.Sizeof(*c)) + len(t.kind) + len(t.name) + len(t.branches)*int(unsafe.Sizeof(c))
	keep := func(key string, value any) {
		if c.attributes == nil {
			c.attributes = map[string]any{}
			d.bytes += attributeMapBytes
		}
		c.attributes[key] = value
		size += len(as[string](value)) + len(as[json.Number](value))
	}
	switch t.kind {
	case "fixed":
		keep("size", t.attributes["size"])
	case "enum":
		keep("symbols", t.attributes["symbols"])
		for _, symbol := range as[[]any](t.attributes["symbols"]) {
			d.bytes += symbolBytes
			size += len(as[string](symbol))
		}
	}
	if t.attributes["logicalType"] != nil && (t.kind == "bytes" || t.kind == "fixed") {
		for _, key := range []string{"logicalType", "precision", "scale"} {
			value, ok := t.attributes[key]
			if is[[]any](value) || is[map[string]any](value) {
				value = false // it is as invalid, and keeps no memory alive
			}
			if ok {
				keep(key, value)
			}
		}
	}
	c.element = d.copyAvroType(t.element, copies)
	c.fields, c.branches = make([]avroField, len(t.fields)), make([]*avroType, len(t.branches))
	for i, f := range t.fields {
		c.fields[i] = avroField{name: f.name, typ: d.copyAvroType(f.typ, copies)}
		size += int(unsafe.Sizeof(f)) + len(f.name)
	}
	for i, branch := range t.branches {
		c.branches[i] = d.copyAvroType(branch, copies)
	}
	d.bytes += 2 * size
	return c
}
