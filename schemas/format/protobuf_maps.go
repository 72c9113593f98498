package format

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/bufbuild/protocompile/ast"
)

// WithMapFields returns Text with map<> fields in place of written entry messages, which protoc and confluent-kafka-go
// reject. The result has the same Canonical forms, and the same message indexes whether or not a client counts entries.
// If there is no such text, it returns Text. refs must be those that s was parsed with.
func (s *Schema) WithMapFields(refs []Source) string {
	if s.typ != Protobuf || !strings.Contains(s.text, "map_entry") {
		return s.text
	}
	text, err := foldEntries(s.text)
	if err != nil || text == s.text {
		return s.text
	}
	// The edits go by names alone, so only linking shows whether the schema is still the same.
	folded, err := Parse(Protobuf, text, refs)
	if err != nil || folded.hasWrittenEntries || folded.canonical != s.canonical {
		return s.text
	}
	return text
}

func foldEntries(text string) (_ string, err error) {
	defer containFailure(&err)
	f, err := new(protoLoader).load(Source{protoFileName, text})
	if err != nil || f.hasListOptions || !f.entriesAreLast(f.descriptor.MessageType) {
		return text, err
	}
	folder := entryFolder{f, f.spans()}
	var edits []textEdit
	for _, m := range f.descriptor.MessageType {
		start, end := folder.span(f.parsed.MessageNode(m))
		edits = append(edits, textEdit{start, end, folder.fold(m)})
	}
	return applyEdits(text, 0, len(text), edits), nil
}

// entriesAreLast reports whether all messages are written out, and no entry message precedes another kind in its scope.
func (f *protoFile) entriesAreLast(messages []*messageProto) bool {
	for i, m := range messages {
		isImplicit := as[*ast.MessageNode](f.parsed.MessageNode(m)) == nil
		followsEntry := i > 0 && f.entries[messages[i-1]] && !f.entries[m]
		if isImplicit || followsEntry || !f.entriesAreLast(m.NestedType) {
			return false
		}
	}
	return true
}

// entryFolder rewrites the messages of a file that is not linked.
type entryFolder struct {
	*protoFile
	span func(ast.Node) (start, end int)
}

// fold returns the text of m with map<> fields. Its nested messages move before the first of them, because a compiler
// gives an entry the position of its field.
func (f entryFolder) fold(m *messageProto) string {
	entries := map[string]*messageProto{}
	for _, nested := range m.NestedType {
		if f.entries[nested] && len(nested.Field) == 2 {
			entries[nested.GetName()] = nested
		}
	}
	var fields, messages []textEdit
	for _, field := range m.Field {
		name, node := entryName(field.GetName()), f.parsed.FieldNode(field)
		if entry := entries[name]; entry != nil && shortName(field.GetTypeName()) == name {
			start, _ := f.span(node)
			_, end := f.span(node.FieldType())
			key, value := f.typeOf(entry.Field[0]), f.typeOf(entry.Field[1])
			fields = append(fields, textEdit{start, end, fmt.Sprintf("map<%s, %s>", key, value)})
			messages = append(messages, f.remove(entry))
			delete(entries, name)
		}
	}
	var moved strings.Builder
	for _, nested := range m.NestedType {
		switch start, end := f.span(f.parsed.MessageNode(nested)); {
		case f.entries[nested]:
		case len(fields) > 0 && start > fields[0].start:
			removal := f.remove(nested)
			moved.WriteString(f.fold(nested) + cmp.Or(f.text[removal.start:start], " "))
			messages = append(messages, removal)
		default:
			messages = append(messages, textEdit{start, end, f.fold(nested)})
		}
	}
	if len(fields) > 0 {
		fields[0].replacement = moved.String() + fields[0].replacement
	}
	start, end := f.span(f.parsed.MessageNode(m))
	return applyEdits(f.text, start, end, append(fields, messages...))
}

func (f entryFolder) typeOf(field *fieldProto) string {
	start, end := f.span(f.parsed.FieldNode(field).FieldType())
	return f.text[start:end]
}

// remove deletes a message and the white space before it.
func (f entryFolder) remove(m *messageProto) textEdit {
	start, end := f.span(f.parsed.MessageNode(m))
	return textEdit{len(strings.TrimRight(f.text[:start], " \t\r\n")), end, ""}
}
