package format

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/scanner"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"github.com/jhump/protoreflect/v2/protoprint"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

const (
	protoFileName    = "default"
	maxProtoElements = 10000 // declarations and option values, including those of references
)

type protoSchema struct {
	file  protoreflect.FileDescriptor
	types *protoregistry.Types // resolves Any
}

func parseProtobuf(text string, refs []Source) (*Schema, error) {
	file, err := compileProto(text, refs)
	if err != nil {
		return nil, err
	}
	printer := protoprint.Printer{Compact: true, ForceFullyQualifiedNames: true}
	printed, err := printer.PrintProtoToString(file)
	if err != nil {
		return nil, err
	}
	if len(printed) > MaxBytes {
		return nil, tooLarge(MaxBytes, "bytes after formatting")
	}
	// A descriptor can hold things that text cannot express, so use only the text that will be stored.
	if printed != text {
		if file, err = compileProto(printed, refs); err != nil {
			return nil, err
		}
		if printed, err = printer.PrintProtoToString(file); err != nil {
			return nil, err
		}
	}
	descriptor := protodesc.ToFileDescriptorProto(file)
	descriptor.SourceCodeInfo = nil
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(descriptor)
	return &Schema{
		typ: Protobuf, text: printed, normalized: printed,
		serialized: base64.StdEncoding.EncodeToString(raw), codec: &protoSchema{file, messageTypes(file)},
	}, err
}

func compileProto(text string, refs []Source) (protoreflect.FileDescriptor, error) {
	loader := protoLoader{imports: importGraph{}}
	sources := map[string]protocompile.SearchResult{}
	for _, source := range append(slices.Clone(refs), Source{protoFileName, text}) {
		result, err := loader.load(source)
		if err != nil {
			return nil, err
		}
		sources[source.Name] = result
	}
	if err := loader.imports.checkPaths(); err != nil {
		return nil, err
	}
	resolve := func(path string) (protocompile.SearchResult, error) {
		// Built-in files import each other, so a registered copy would define their symbols twice.
		builtin, err := builtinImport(path)
		if result, ok := sources[path]; ok && builtin.Desc == nil {
			return result, nil
		}
		return builtin, err
	}
	compiler := protocompile.Compiler{Resolver: protocompile.ResolverFunc(resolve), MaxParallelism: 1}
	files, err := compiler.Compile(context.Background(), protoFileName)
	if err != nil {
		return nil, err
	}
	// Rebuilding the file drops the syntax tree and applies the runtime's stricter validation.
	var registry protoregistry.Files
	if err := registerImports(&registry, files[0]); err != nil {
		return nil, err
	}
	descriptor := files[0].(linker.Result).FileDescriptorProto()
	descriptor.SourceCodeInfo = &descriptorpb.SourceCodeInfo{}
	for i := range files[0].Messages().Len() {
		locateMessage(descriptor.SourceCodeInfo, files[0].Messages().Get(i), []int32{fileMessagesTag, int32(i)})
	}
	return protodesc.NewFile(descriptor, &registry)
}

func registerImports(registry *protoregistry.Files, file protoreflect.FileDescriptor) error {
	for i := range file.Imports().Len() {
		imported := file.Imports().Get(i).FileDescriptor
		if _, err := registry.FindFileByPath(imported.Path()); err == nil {
			continue
		}
		if err := registerImports(registry, imported); err != nil {
			return err
		}
		rebuilt, err := protodesc.NewFile(protodesc.ToFileDescriptorProto(imported), registry)
		if err != nil {
			return err
		}
		if err := registry.RegisterFile(rebuilt); err != nil {
			return err
		}
	}
	return nil
}

// Field numbers in descriptor.proto, which form the paths of source locations.
const (
	fileMessagesTag  = 4
	messageFieldsTag = 2
	messageNestedTag = 3
)

// locateMessage assigns source lines that make the printer preserve message indexes. Map and group fields declare
// nested messages implicitly, so they must keep their position among the explicit ones.
func locateMessage(info *descriptorpb.SourceCodeInfo, m protoreflect.MessageDescriptor, path []int32) {
	locate := func(path []int32) {
		span := []int32{int32(len(info.Location) + 1), 0, 1}
		info.Location = append(info.Location, &descriptorpb.SourceCodeInfo_Location{Path: path, Span: span})
	}
	next := 0
	locateNested := func(end int) {
		for ; next < end; next++ {
			locateMessage(info, m.Messages().Get(next), append(slices.Clone(path), messageNestedTag, int32(next)))
		}
	}
	locate(path)
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		implicit := f.IsMap() || f.Kind() == protoreflect.GroupKind
		if implicit && f.Message().Parent() == m {
			locateNested(f.Message().Index() + 1)
		}
		locate(append(slices.Clone(path), messageFieldsTag, int32(i)))
	}
	locateNested(m.Messages().Len())
}

// protoLoader reads the files of one schema and checks their limits before they are linked.
type protoLoader struct {
	imports         importGraph
	elements        int
	explicitEntries bool // the current file sets the map_entry option
}

func (l *protoLoader) load(source Source) (result protocompile.SearchResult, err error) {
	if strings.TrimSpace(source.Text) == "" {
		return result, errors.New("the schema is empty")
	}
	file := &descriptorpb.FileDescriptorProto{}
	if raw, err := base64.StdEncoding.DecodeString(source.Text); err == nil {
		budget := wireBudget{messages: maxProtoElements - l.elements, nameBytes: maxDecodedBytes}
		if err := budget.scan(raw, file.ProtoReflect().Descriptor(), 0); err != nil {
			return result, err
		}
		l.elements = maxProtoElements - budget.messages
		if err := proto.Unmarshal(raw, file); err != nil {
			return result, fmt.Errorf("invalid file descriptor: %w", err)
		}
		file.Name, file.SourceCodeInfo = &source.Name, nil
		l.imports[source.Name] = file
		return protocompile.SearchResult{Proto: file}, l.prepare(file.MessageType, len(file.GetPackage()))
	}
	if err := l.scan(source.Text); err != nil {
		return result, err
	}
	handler := reporter.NewHandler(nil)
	tree, err := parser.Parse(source.Name, strings.NewReader(source.Text), handler)
	if err != nil {
		return result, err
	}
	parsed, err := parser.ResultFromAST(tree, false, handler)
	if err != nil {
		return result, err
	}
	file, l.explicitEntries = parsed.FileDescriptorProto(), false
	l.imports[source.Name] = file
	err = l.prepare(file.MessageType, len(file.GetPackage()))
	if l.explicitEntries {
		return protocompile.SearchResult{Proto: file}, err
	}
	return protocompile.SearchResult{AST: tree}, err
}

// prepare limits qualified names. It also interprets the map_entry option, which Java clients write and the compiler
// accepts only in descriptors, and adds the JSON names that generated code omits from its descriptors.
func (l *protoLoader) prepare(messages []*descriptorpb.DescriptorProto, scopeBytes int) error {
	if scopeBytes > maxNameBytes {
		return tooLarge(maxNameBytes, "bytes in a name")
	}
	for _, m := range messages {
		for i, o := range m.GetOptions().GetUninterpretedOption() {
			if len(o.Name) == 1 && o.Name[0].GetNamePart() == "map_entry" && o.GetIdentifierValue() == "true" {
				m.Options.MapEntry, l.explicitEntries = new(true), true
				m.Options.UninterpretedOption = slices.Delete(m.Options.UninterpretedOption, i, i+1)
				break
			}
		}
		for _, f := range m.Field {
			if f.JsonName == nil {
				f.JsonName = new(defaultJSONName(f.GetName()))
			}
		}
		if err := l.prepare(m.NestedType, scopeBytes+1+len(m.GetName())); err != nil {
			return err
		}
	}
	return nil
}

// defaultJSONName converts a field's name to camel case.
func defaultJSONName(name string) string {
	words := strings.Split(name, "_")
	for i, word := range words {
		if i > 0 && word != "" {
			words[i] = strings.ToUpper(word[:1]) + word[1:]
		}
	}
	return strings.Join(words, "")
}

// scan checks the limits of text. Protobuf's comments and strings end where Go's do.
func (l *protoLoader) scan(text string) error {
	var s scanner.Scanner
	s.Init(strings.NewReader(text))
	s.Mode = scanner.GoTokens &^ scanner.ScanRawStrings
	s.Error = func(*scanner.Scanner, string) {}
	depth, dots := 0, 0
	for token := s.Scan(); token != scanner.EOF; token = s.Scan() {
		switch token {
		case '{', '[', '<':
			depth++
			l.elements++
			dots = 0
		case '}', ']', '>':
			depth = max(0, depth-1)
		case ';', ',', ':':
			l.elements++
			dots = 0
		case '.':
			dots++ // each part of an option's name nests its value
		}
		switch {
		case max(depth, dots) > maxDepth:
			return tooLarge(maxDepth, "levels of nesting")
		case l.elements > maxProtoElements:
			return tooLarge(maxProtoElements, "declarations")
		case token == scanner.Ident && len(s.TokenText()) > maxNameBytes:
			return tooLarge(maxNameBytes, "bytes in a name")
		}
	}
	return nil
}

func (s *protoSchema) compare(c *comparison, writer codec) {
	w := writer.(*protoSchema).file
	if s.file.Package() != w.Package() {
		c.failf("the reader's package is %q, but the writer's is %q", s.file.Package(), w.Package())
		return
	}
	protoComparison{c, map[protoreflect.FullName]bool{}}.checkDeclared(s.file.Messages(), w.Messages())
}

type protoComparison struct {
	*comparison
	seen map[protoreflect.FullName]bool
}

func (c protoComparison) checkDeclared(readers, writers protoreflect.MessageDescriptors) {
	for i := range writers.Len() {
		w := writers.Get(i)
		switch r := readers.ByName(w.Name()); {
		case w.IsMapEntry(): // compared through its field
		case r == nil:
			c.failf("the reader lacks message %s", w.FullName())
		default:
			c.push(string(w.Name()))
			c.checkMessage(r, w)
			c.checkDeclared(r.Messages(), w.Messages())
			c.pop()
		}
	}
}

func (c protoComparison) checkMessage(r, w protoreflect.MessageDescriptor) {
	if c.seen[w.FullName()] || !c.spend(r.Fields().Len()+w.Fields().Len()) {
		return
	}
	c.seen[w.FullName()] = true
	// origins maps each oneof of the reader to the writer's oneof or independent field that it contains.
	origins := map[protoreflect.OneofDescriptor]protoreflect.Descriptor{}
	retained := map[protoreflect.Descriptor]bool{}
	for i := range r.Fields().Len() {
		rf := r.Fields().Get(i)
		wf := w.Fields().ByNumber(rf.Number())
		if isRequired(rf) && !isRequired(wf) {
			c.failf("only the reader requires field %s", rf.Name())
		}
		if wf == nil {
			continue
		}
		c.checkField(rf, wf)
		if oneof := rf.ContainingOneof(); oneof != nil {
			var origin protoreflect.Descriptor = wf
			if wf.ContainingOneof() != nil {
				origin = wf.ContainingOneof()
			}
			if origins[oneof] != nil && origins[oneof] != origin {
				c.failf("oneof %s joins independent fields", oneof.Name())
			}
			origins[oneof], retained[origin] = origin, true
		}
	}
	for i := range w.Fields().Len() {
		wf := w.Fields().Get(i)
		rf := r.Fields().ByNumber(wf.Number())
		if rf == nil && isRequired(wf) {
			c.failf("the reader lacks required field %s", wf.Name())
		}
		if retained[wf.ContainingOneof()] && (rf == nil || rf.ContainingOneof() == nil) {
			c.failf("the reader's oneof lacks field %s", wf.Name())
		}
	}
}

func isRequired(f protoreflect.FieldDescriptor) bool {
	return f != nil && f.Cardinality() == protoreflect.Required
}

func (c protoComparison) checkField(r, w protoreflect.FieldDescriptor) {
	c.push(string(r.Name()))
	defer c.pop()
	switch group := kindGroup(r.Kind()); {
	case group != kindGroup(w.Kind()):
		c.failf("%s cannot be read as %s", w.Kind(), r.Kind())
	case r.Message() == nil:
		if group != protoreflect.BytesKind && r.IsList() != w.IsList() {
			c.failf("the numeric field is repeated in only one schema")
		}
	case r.IsMap() && w.IsMap(), r.Message().FullName() == w.Message().FullName():
		c.checkMessage(r.Message(), w.Message())
	default:
		c.failf("%s cannot be read as %s", w.Message().FullName(), r.Message().FullName())
	}
}

// kindGroup returns the same value for kinds that can read each other's encoding.
func kindGroup(k protoreflect.Kind) protoreflect.Kind {
	switch k {
	case protoreflect.Int32Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind,
		protoreflect.BoolKind, protoreflect.EnumKind:
		return protoreflect.Int64Kind
	case protoreflect.Sint32Kind:
		return protoreflect.Sint64Kind
	case protoreflect.StringKind:
		return protoreflect.BytesKind
	case protoreflect.Sfixed32Kind:
		return protoreflect.Fixed32Kind
	case protoreflect.Sfixed64Kind:
		return protoreflect.Fixed64Kind
	default:
		return k
	}
}
