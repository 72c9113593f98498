package format

import (
	"bytes"
	"encoding/binary"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

const maxRecordMessages = 100000

// wireBudget limits the cost of an encoded message before it is unmarshalled.
type wireBudget struct {
	messages  int
	nameBytes int  // estimates the output and work that the schema adds to the input
	defaults  bool // the output includes the fields that the input leaves out
	// types resolves the same extensions as the unmarshaller. It may be nil.
	types *protoregistry.Types
	// sawUnknown is set if a scanned field is not in the schema, or has another wire type there.
	sawUnknown bool
}

// field returns a field or an extension of m, or nil.
func (w *wireBudget) field(m protoreflect.MessageDescriptor, number protowire.Number) protoreflect.FieldDescriptor {
	if f := m.Fields().ByNumber(number); f != nil {
		return f
	}
	if extension, _ := w.types.FindExtensionByNumber(m.FullName(), number); extension != nil {
		return extension.TypeDescriptor()
	}
	return nil
}

// scan charges for b. It leaves syntax errors to the unmarshaller. m is nil for an unknown field, which may be a
// custom option that is unmarshalled later.
func (w *wireBudget) scan(b []byte, m protoreflect.MessageDescriptor, depth int) error {
	if depth > maxDepth {
		return tooLarge(maxDepth, "levels of nesting")
	}
	if m != nil {
		w.messages--
		w.nameBytes -= m.Fields().Len()
		if w.defaults {
			w.nameBytes -= defaultsCost(m)
		}
	}
	for w.messages >= 0 && w.nameBytes >= 0 {
		number, wireType, n := protowire.ConsumeField(b)
		if n < 0 {
			return nil
		}
		_, _, tagBytes := protowire.ConsumeTag(b)
		value := b[tagBytes:n]
		b = b[n:]
		if wireType == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(value)
		}
		nested := wireType == protowire.BytesType || wireType == protowire.StartGroupType
		var child protoreflect.MessageDescriptor
		w.nameBytes -= 8
		if m != nil {
			f := w.field(m, number)
			if f == nil || !acceptsWireType(f, wireType) {
				w.sawUnknown = true
			}
			if f != nil {
				w.nameBytes -= fieldCost(f, len(value))
				child = f.Message()
				nested = nested && child != nil
			}
		}
		if nested {
			if err := w.scan(value, child, depth+1); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("%w: the Protobuf message has too many values", ErrTooLarge)
}

// scanAny charges for the contents of each Any in root, before the traversal unmarshals them.
func (w *wireBudget) scanAny(root protoreflect.Message, types *protoregistry.Types) error {
	const anyName = "google.protobuf.Any"
	if t, _ := types.FindMessageByName(anyName); t == nil {
		return nil
	}
	return protorange.Options{Resolver: types}.Range(root, func(path protopath.Values) error {
		m, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
		if !ok || m.Descriptor().FullName() != anyName {
			return nil
		}
		fields := m.Descriptor().Fields()
		t, _ := types.FindMessageByURL(m.Get(fields.ByNumber(1)).String())
		if t == nil {
			return nil // printing reports the unknown type
		}
		value := m.Get(fields.ByNumber(2)).Bytes()
		w.nameBytes -= len(value)
		return w.scan(value, t.Descriptor(), path.Len())
	}, nil)
}

// messageTypes returns the messages and extensions of root and its transitive imports.
func messageTypes(root protoreflect.FileDescriptor) *protoregistry.Types {
	types := &protoregistry.Types{}
	var register func(protoreflect.MessageDescriptors, protoreflect.ExtensionDescriptors)
	register = func(messages protoreflect.MessageDescriptors, extensions protoreflect.ExtensionDescriptors) {
		for i := range extensions.Len() {
			_ = types.RegisterExtension(dynamicpb.NewExtensionType(extensions.Get(i))) // the first with a number wins
		}
		for i := range messages.Len() {
			_ = types.RegisterMessage(dynamicpb.NewMessageType(messages.Get(i))) // the compiler rejected duplicates
			register(messages.Get(i).Messages(), messages.Get(i).Extensions())
		}
	}
	files := []protoreflect.FileDescriptor{root}
	for i := 0; i < len(files); i++ {
		register(files[i].Messages(), files[i].Extensions())
		for j := range files[i].Imports().Len() {
			if file := files[i].Imports().Get(j).FileDescriptor; !slices.Contains(files, file) {
				files = append(files, file)
			}
		}
	}
	return types
}

func hasRequiredFields(types *protoregistry.Types) (found bool) {
	types.RangeMessages(func(t protoreflect.MessageType) bool {
		found = t.Descriptor().RequiredNumbers().Len() > 0
		return !found
	})
	return found
}

func fieldCost(f protoreflect.FieldDescriptor, valueBytes int) int {
	cost := len(f.TextName()) // that of an extension is qualified
	if oneof := f.ContainingOneof(); oneof != nil {
		cost += oneof.Fields().Len() // setting one field clears the others
	}
	switch {
	case f.Enum() != nil:
		cost += valueBytes * maxNameBytes / 4
	case f.Message() == nil && kindGroup(f.Kind()) != protoreflect.BytesKind:
		cost += valueBytes * 8
	}
	return cost
}

// defaultsCost returns the size of the JSON of an empty m.
func defaultsCost(m protoreflect.MessageDescriptor) (cost int) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if f.HasPresence() {
			continue
		}
		cost += len(f.Name()) + len(`"":false,`)
		if f.Enum() != nil {
			cost += len(f.Enum().Values().Get(0).Name())
		}
	}
	return cost
}

// recordFile returns the file that message indexes refer to. As in Confluent's serializers, a file that consists of one
// public import stands for the imported file.
func (s *protoSchema) recordFile() protoreflect.FileDescriptor {
	f := s.file
	declarations := f.Messages().Len() + f.Enums().Len() + f.Services().Len() + f.Extensions().Len()
	if declarations == 0 && f.Imports().Len() == 1 && f.Imports().Get(0).IsPublic {
		return f.Imports().Get(0).FileDescriptor
	}
	return f
}

// messageOf returns the message that the indexes at the start of payload select, and the data after them.
func (s *protoSchema) messageOf(payload []byte) (protoreflect.MessageDescriptor, []byte, error) {
	// Message indexes use the same zigzag varints as Avro. An empty list selects the first message.
	d := avroDecoder{in: payload}
	count, messages := d.long(), s.recordFile().Messages()
	var m protoreflect.MessageDescriptor
	for range max(count, 1) {
		var i int64
		if count > 0 {
			i = d.long()
		}
		if !d.require(count >= 0 && i >= 0 && i < int64(messages.Len())) || messages.Get(int(i)).IsMapEntry() {
			return nil, nil, errors.New("the record's message indexes match no message in the schema")
		}
		m = messages.Get(int(i))
		messages = m.Messages()
	}
	return m, d.in, nil
}

func (s *protoSchema) decode(payload []byte) ([]byte, error) {
	m, payload, err := s.messageOf(payload)
	if err != nil {
		return nil, err
	}
	budget := wireBudget{messages: maxRecordMessages, nameBytes: maxDecodedBytes, defaults: true, types: s.types}
	if err := budget.scan(payload, m, 0); err != nil {
		return nil, err
	}
	message, types := dynamicpb.NewMessage(m), s.types
	options := proto.UnmarshalOptions{Resolver: types, AllowPartial: s.allOptional}
	if err := options.Unmarshal(payload, message); err != nil {
		return nil, err
	}
	if err := budget.scanAny(message, types); err != nil {
		return nil, err
	}
	// Protobuf does not store 0, false or "". Without them, a filter could not find those values.
	data, err := protojson.MarshalOptions{
		UseProtoNames: true, EmitDefaultValues: true, Resolver: types, AllowPartial: s.allOptional,
	}.Marshal(message)
	if err != nil {
		return nil, err
	}
	unknown, err := budget.unknownFields(message)
	if err != nil {
		return nil, err
	}
	if data, err = compactJSON(data); err != nil || len(unknown) == 0 {
		return data, err
	}
	return withUnknownFields(data, unknown)
}

// messageNamed returns a message and its indexes. name may omit the package, and "" stands for the first message.
func (s *protoSchema) messageNamed(name string) (protoreflect.MessageDescriptor, []byte, error) {
	file := s.recordFile()
	messages := file.Messages()
	if name == "" && messages.Len() > 0 {
		name = string(messages.Get(0).Name())
	}
	relative := strings.TrimPrefix(strings.TrimPrefix(name, "."), string(file.Package())+".")
	parts := strings.Split(relative, ".")
	indexes := binary.AppendVarint(nil, int64(len(parts)))
	var m protoreflect.MessageDescriptor
	for _, part := range parts {
		if m = messages.ByName(protoreflect.Name(part)); m == nil || m.IsMapEntry() {
			return nil, nil, fmt.Errorf("the schema has no message %q", name)
		}
		indexes, messages = binary.AppendVarint(indexes, int64(m.Index())), m.Messages()
	}
	if slices.Equal(indexes, []byte{2, 0}) {
		indexes = []byte{0} // the short form for the first message
	}
	return m, indexes, nil
}

func (s *protoSchema) encode(in *input, name string) ([]byte, error) {
	m, indexes, err := s.messageNamed(name)
	if err != nil {
		return nil, err
	}
	message := dynamicpb.NewMessage(m)
	options := protojson.UnmarshalOptions{Resolver: s.types, AllowPartial: s.allOptional}
	if err := options.Unmarshal(in.text, message); err != nil {
		if object, _ := new(jsonReader).read(in.text); as[map[string]any](object)[unknownName] != nil {
			return nil, errUnknownFields
		}
		return nil, withFieldPath(err, in.text)
	}
	if s.hasClosedEnums {
		if err := s.checkClosedEnums(message); err != nil {
			return nil, err
		}
	}
	// Unmarshal has checked the required fields.
	return proto.MarshalOptions{Deterministic: true, AllowPartial: true}.MarshalAppend(indexes, message)
}

func hasClosedEnums(types *protoregistry.Types) (found bool) {
	check := func(f protoreflect.FieldDescriptor) { found = found || f.Enum() != nil && f.Enum().IsClosed() }
	types.RangeMessages(func(t protoreflect.MessageType) bool {
		for i := range t.Descriptor().Fields().Len() {
			check(t.Descriptor().Fields().Get(i))
		}
		return !found
	})
	types.RangeExtensions(func(t protoreflect.ExtensionType) bool {
		check(t.TypeDescriptor())
		return !found
	})
	return found
}

// checkClosedEnums rejects a number that a closed enum does not declare. The library accepts it, but the readers of
// other languages skip it, and see the field's default instead.
func (s *protoSchema) checkClosedEnums(root protoreflect.Message) error {
	return protorange.Options{Resolver: s.types}.Range(root, func(path protopath.Values) error {
		number, isEnum := path.Index(-1).Value.Interface().(protoreflect.EnumNumber)
		if !isEnum {
			return nil
		}
		f := path.Index(-1).Step.FieldDescriptor()
		if f == nil { // an element of a list or a map
			f = path.Index(-2).Step.FieldDescriptor()
		}
		if f.IsMap() {
			f = f.MapValue()
		}
		if enum := f.Enum(); enum.IsClosed() && enum.Values().ByNumber(number) == nil {
			name := strings.TrimPrefix(path.Path[1:].String(), ".")
			return fmt.Errorf("field %q must be a value of the enum %s, and cannot be %d", name, enum.FullName(), number)
		}
		return nil
	}, nil)
}

// errorPosition captures the line and the column in an error of package protojson. Both count from 1.
var errorPosition = regexp.MustCompile(`\(line (\d+):(\d+)\)`)

// withFieldPath adds the path of the value in data at which protojson has failed. Its errors may have only a position.
func withFieldPath(err error, data []byte) error {
	position := errorPosition.FindStringSubmatch(err.Error())
	if position == nil {
		return err
	}
	line, _ := strconv.Atoi(position[1])
	column, _ := strconv.Atoi(position[2]) // in code points
	offset := 0
	for ; line > 1; line-- {
		offset += bytes.IndexByte(data[offset:], '\n') + 1
	}
	for ; column > 1; column-- {
		_, size := utf8.DecodeRune(data[offset:])
		offset += size
	}
	d := jsontext.NewDecoder(bytes.NewReader(data), jsontext.AllowDuplicateNames(true))
	for d.InputOffset() <= int64(offset) {
		if _, syntaxErr := d.ReadToken(); syntaxErr != nil {
			return err // the path would be that of the last valid value
		}
	}
	path := slices.Collect(d.StackPointer().Tokens())
	if len(path) == 0 {
		return err
	}
	return fmt.Errorf("%s: %w", describePath(path), err)
}
