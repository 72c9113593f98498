package format

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// canonicalForms returns the forms by which a file is compared with others, without and with normalization. Both start
// with the numbering of its messages, so that files whose records name their messages differently are never equal.
func canonicalForms(root *linkedProto, numbering string) (plain, normal string, _ error) {
	file, imports := protodesc.ToFileDescriptorProto(root.file), slices.Clone(root.imports)
	marshal := proto.MarshalOptions{Deterministic: true}.MarshalAppend

	// Java clients write the public imports after the others.
	slices.SortStableFunc(imports, func(a, b protoImport) int { return falseFirst(a.public, b.public) })
	setImports(file, imports)
	forEachMessage(file.MessageType, canonicalizeMessage)
	editUninterpreted(file.ProtoReflect(), func(list []*uninterpretedOption) []*uninterpretedOption {
		// Interpreted options have no order either. The values of a repeated option keep theirs.
		slices.SortStableFunc(list, func(a, b *uninterpretedOption) int {
			return slices.CompareFunc(a.Name, b.Name, func(a, b *descriptorpb.UninterpretedOption_NamePart) int {
				return strings.Compare(a.GetNamePart(), b.GetNamePart())
			})
		})
		return list
	})
	plainBytes, err := marshal([]byte(numbering), file)
	if err != nil {
		return "", "", err
	}

	slices.SortFunc(imports, func(a, b protoImport) int { return strings.Compare(a.path, b.path) })
	setImports(file, imports)
	forEachMessage(file.MessageType, normalizeMessage)
	normalizeEnums(file.EnumType)
	normalBytes, err := marshal([]byte(numbering), file)
	return string(plainBytes), string(normalBytes), err
}

// canonicalizeAggregates makes the {...} values of options independent of how they are written. This matters for the
// options that stay uninterpreted, because Java clients print a text again before they look it up.
func (f *protoFile) canonicalizeAggregates() {
	editUninterpreted(f.descriptor.ProtoReflect(), func(list []*uninterpretedOption) []*uninterpretedOption {
		for _, o := range list {
			if o.AggregateValue != nil {
				o.AggregateValue = new(string(appendOptionValue(nil, "", f.parsed.OptionNode(o).GetValue())))
			}
		}
		return list
	})
}

// appendOptionValue appends the field with the given name. A list counts as one field for each of its elements.
func appendOptionValue(b []byte, name string, value ast.ValueNode) []byte {
	switch value := value.(type) {
	case *ast.ArrayLiteralNode:
		for _, element := range value.Elements {
			b = appendOptionValue(b, name, element)
		}
		return b
	case *ast.MessageLiteralNode:
		b = append(b, name+"{"...)
		for _, field := range slices.SortedStableFunc(slices.Values(value.Elements), func(a, b *ast.MessageFieldNode) int {
			return strings.Compare(a.Name.Value(), b.Name.Value())
		}) {
			b = appendOptionValue(b, field.Name.Value(), field.Val)
		}
		return append(b, '}')
	default:
		return fmt.Appendf(b, "%s=%q", name, fmt.Sprint(value.Value()))
	}
}

func forEachMessage(messages []*messageProto, f func(*messageProto)) {
	for _, m := range messages {
		f(m)
		forEachMessage(m.NestedType, f)
	}
}

// canonicalizeMessage removes the differences between the ways in which clients write the same message.
func canonicalizeMessage(m *messageProto) {
	// Java clients write each oneof after the other fields, and groups last. The others keep the declared order.
	position := func(f *fieldProto) int32 {
		switch {
		case f.OneofIndex != nil && !f.GetProto3Optional():
			return f.GetOneofIndex()
		case f.GetType() == descriptorpb.FieldDescriptorProto_TYPE_GROUP:
			return math.MaxInt32
		default:
			return -1
		}
	}
	slices.SortStableFunc(m.Field, func(a, b *fieldProto) int { return cmp.Compare(position(a), position(b)) })
	// The position of an entry matters only if it changes the numbering of the other messages.
	entry := func(m *messageProto) string {
		if m.GetOptions().GetMapEntry() {
			return m.GetName()
		}
		return ""
	}
	slices.SortStableFunc(m.NestedType, func(a, b *messageProto) int { return strings.Compare(entry(a), entry(b)) })
}

// normalizeMessage sorts the declarations of m whose order does not affect a record.
func normalizeMessage(m *messageProto) {
	sortBy(m.Field, (*fieldProto).GetNumber)
	declared := m.OneofDecl
	m.OneofDecl = nil
	indexes := map[int32]*int32{}
	for _, f := range m.Field {
		if f.OneofIndex == nil {
			continue
		}
		if indexes[*f.OneofIndex] == nil {
			indexes[*f.OneofIndex] = new(int32(len(m.OneofDecl)))
			m.OneofDecl = append(m.OneofDecl, declared[*f.OneofIndex])
		}
		f.OneofIndex = indexes[*f.OneofIndex]
	}
	sortBy(m.ReservedRange, (*descriptorpb.DescriptorProto_ReservedRange).GetStart)
	sortBy(m.ExtensionRange, (*descriptorpb.DescriptorProto_ExtensionRange).GetStart)
	slices.Sort(m.ReservedName)
	normalizeEnums(m.EnumType)
}

func normalizeEnums(enums []*descriptorpb.EnumDescriptorProto) {
	for _, e := range enums {
		slices.SortFunc(e.Value, func(a, b *descriptorpb.EnumValueDescriptorProto) int {
			return cmp.Or(cmp.Compare(a.GetNumber(), b.GetNumber()), strings.Compare(a.GetName(), b.GetName()))
		})
		sortBy(e.ReservedRange, (*descriptorpb.EnumDescriptorProto_EnumReservedRange).GetStart)
		slices.Sort(e.ReservedName)
	}
}

func sortBy[T any](list []T, number func(T) int32) {
	slices.SortFunc(list, func(a, b T) int { return cmp.Compare(number(a), number(b)) })
}

// editUninterpreted replaces each list of uninterpreted options within a descriptor by the result of edit.
func editUninterpreted(m protoreflect.Message, edit func([]*uninterpretedOption) []*uninterpretedOption) {
	if holder, ok := m.Interface().(interface{ GetUninterpretedOption() []*uninterpretedOption }); ok {
		field := m.Descriptor().Fields().ByName("uninterpreted_option")
		list := edit(holder.GetUninterpretedOption())
		m.Clear(field)
		for _, option := range list {
			m.Mutable(field).List().Append(protoreflect.ValueOfMessage(option.ProtoReflect()))
		}
		return
	}
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.Message() == nil:
		case field.IsList():
			for i := range v.List().Len() {
				editUninterpreted(v.List().Get(i).Message(), edit)
			}
		default:
			editUninterpreted(v.Message(), edit)
		}
		return true
	})
}
