package format

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

type (
	messageProto        = descriptorpb.DescriptorProto
	fieldProto          = descriptorpb.FieldDescriptorProto
	uninterpretedOption = descriptorpb.UninterpretedOption
)

// appendNumbering appends the name and index of each message that a record can have.
func appendNumbering(b []byte, messages protoreflect.MessageDescriptors) []byte {
	for i := range messages.Len() {
		if m := messages.Get(i); !m.IsMapEntry() {
			b = append(appendNumbering(fmt.Appendf(b, "%s=%d{", m.Name(), i), m.Messages()), '}')
		}
	}
	return b
}

// falseFirst orders false before true.
func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	default:
		return 1
	}
}

// moveImplicitLast moves the messages of map<> fields and groups after those that are written out.
func (f *protoFile) moveImplicitLast(messages []*messageProto) {
	rank := func(m *messageProto) int {
		switch f.parsed.MessageNode(m).(type) {
		case *ast.MessageNode:
			return 0
		case *ast.SyntheticMapEntryNode:
			return 2
		default:
			return 1
		}
	}
	slices.SortStableFunc(messages, func(a, b *messageProto) int { return cmp.Compare(rank(a), rank(b)) })
	for _, m := range messages {
		f.moveImplicitLast(m.NestedType)
	}
}

// writeOutNested makes the printer write out the nested messages of m, which it would print as map<> fields and groups.
func writeOutNested(m *messageProto) {
	groups := map[string]bool{}
	for _, field := range m.Field {
		if field.GetType() == descriptorpb.FieldDescriptorProto_TYPE_GROUP {
			groups[shortName(field.GetTypeName())] = true
		}
	}
	afterGroup, groupsShiftIndexes := false, false
	for _, nested := range m.NestedType {
		switch {
		case nested.GetOptions().GetMapEntry():
			nested.Options.MapEntry = nil
			nested.Options.UninterpretedOption = append(nested.Options.UninterpretedOption, &uninterpretedOption{
				Name: []*descriptorpb.UninterpretedOption_NamePart{
					{NamePart: new("map_entry"), IsExtension: new(false)},
				},
				IdentifierValue: new("true"),
			})
		case groups[nested.GetName()]:
			afterGroup = true
		case afterGroup:
			groupsShiftIndexes = true
		}
		writeOutNested(nested)
	}
	// Text has no way to write out the message of a group. Confluent's registry prints an ordinary field instead. That
	// hides the group's content from decoders, so do it only where a record could otherwise get the wrong message.
	for _, field := range m.Field {
		if groupsShiftIndexes && field.GetType() == descriptorpb.FieldDescriptorProto_TYPE_GROUP {
			field.Type = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum()
		}
	}
}

// restoreMaps turns the written entry messages of a linked file into maps, with the names that runtimes require. An
// entry that cannot be a map stays an ordinary message, which has the same encoding.
func (f *protoFile) restoreMaps() {
	if len(f.entries) == 0 {
		return
	}
	uses := map[string]int{}
	byName := map[string]*messageProto{}
	_ = walk.DescriptorProtos(f.descriptor, func(name protoreflect.FullName, element proto.Message) error {
		byName["."+string(name)] = as[*messageProto](element) // nil reserves the name of another kind of element
		switch e := element.(type) {
		case *fieldProto:
			uses[e.GetTypeName()]++
		case *descriptorpb.MethodDescriptorProto:
			uses[e.GetInputType()]++
			uses[e.GetOutputType()]++
		}
		return nil
	})
	var restore func(scope string, messages []*messageProto)
	restore = func(scope string, messages []*messageProto) {
		for _, m := range messages {
			prefix := scope + m.GetName() + "."
			restore(prefix, m.NestedType)
			for _, field := range m.Field {
				entry, name := byName[field.GetTypeName()], entryName(field.GetName())
				if !f.entries[entry] || !isValidEntry(entry) {
					continue
				}
				ownedByField := field.GetTypeName() == prefix+entry.GetName() && uses[field.GetTypeName()] == 1
				other, taken := byName[prefix+name]
				nameIsFree := !taken || other == entry
				if ownedByField && nameIsFree && field.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REPEATED {
					entry.Name, entry.Options = &name, &descriptorpb.MessageOptions{MapEntry: new(true)}
					field.TypeName, byName[prefix+name] = new(prefix+name), entry
				}
			}
		}
	}
	restore(strings.TrimSuffix("."+f.descriptor.GetPackage(), ".")+".", f.descriptor.MessageType)
}

// entryName returns the name of the entry message of a map field.
func entryName(field string) string { return defaultJSONName("_"+field) + "Entry" }

func isValidEntry(m *messageProto) bool {
	others := len(m.NestedType) + len(m.EnumType) + len(m.OneofDecl) + len(m.Extension) + len(m.ExtensionRange)
	if len(m.Field) != 2 || others > 0 {
		return false
	}
	for i, field := range m.Field {
		isSingular := field.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL && field.DefaultValue == nil
		if field.GetName() != []string{"key", "value"}[i] || int(field.GetNumber()) != i+1 || !isSingular {
			return false
		}
	}
	return !slices.Contains([]protoreflect.Kind{
		protoreflect.FloatKind, protoreflect.DoubleKind, protoreflect.BytesKind, protoreflect.EnumKind,
		protoreflect.MessageKind, protoreflect.GroupKind,
	}, protoreflect.Kind(m.Field[0].GetType()))
}

// moveEntriesLast returns the text of f with each written entry message after the other messages of its scope. It
// returns "" if they are already there.
func (f *protoFile) moveEntriesLast() string {
	if len(f.entries) == 0 {
		return ""
	}
	text, span := f.text, f.spans()
	var edits []textEdit
	var visit func(messages []*messageProto)
	visit = func(messages []*messageProto) {
		var pending []*messageProto // entries after the last ordinary message so far
		var moved strings.Builder
		last := 0
		for _, m := range messages {
			if f.entries[m] {
				pending = append(pending, m)
				continue
			}
			visit(m.NestedType)
			if as[*ast.MessageNode](f.parsed.MessageNode(m)) == nil {
				continue
			}
			for _, entry := range pending {
				start, end := span(f.parsed.MessageNode(entry))
				edits = append(edits, textEdit{start, end, ""})
				moved.WriteString("\n" + text[start:end])
			}
			_, last = span(f.parsed.MessageNode(m))
			pending = nil
		}
		if moved.Len() > 0 {
			edits = append(edits, textEdit{last, last, moved.String()})
		}
	}
	visit(f.descriptor.MessageType)
	if len(edits) == 0 {
		return ""
	}
	return applyEdits(text, 0, len(text), edits)
}

type textEdit struct {
	start, end  int
	replacement string
}

// applyEdits returns text[start:end] after the edits, which must lie within it and must not overlap.
func applyEdits(text string, start, end int, edits []textEdit) string {
	slices.SortStableFunc(edits, func(a, b textEdit) int { return cmp.Compare(a.start, b.start) })
	var out strings.Builder
	for _, e := range edits {
		out.WriteString(text[start:e.start] + e.replacement)
		start = e.end
	}
	return out.String() + text[start:end]
}

// spans returns a function that finds a node in f.text.
func (f *protoFile) spans() func(ast.Node) (start, end int) {
	tree := f.parsed.AST()
	offsets := itemOffsets(tree)
	if strings.HasPrefix(f.text, byteOrderMark) { // the parser skips it
		for i := range offsets {
			offsets[i] += len(byteOrderMark)
		}
	}
	return func(node ast.Node) (start, end int) {
		return offsets[node.Start()], offsets[node.Start()] + len(tree.NodeInfo(node).RawText())
	}
}

const byteOrderMark = "\ufeff"

// itemOffsets returns the offset in bytes of each token and comment. The library's positions would take quadratic time
// in a text without line breaks.
func itemOffsets(tree *ast.FileNode) (offsets []int) {
	items, offset := tree.Items(), 0
	for item, ok := items.First(); ok; item, ok = items.Next(item) {
		info := tree.ItemInfo(item)
		offset += len(info.LeadingWhitespace())
		offsets = append(offsets, offset)
		offset += len(info.RawText())
	}
	return offsets
}
