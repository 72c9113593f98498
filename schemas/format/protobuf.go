package format

// A Protobuf record names its message by position, so the positions must survive every conversion. Confluent's Java
// serializers count the messages that are written out in the schema's text. The entry message of a map<> field is not
// written out, and does not count. Clients that send a descriptor count all of its messages. Therefore:
//
//   - Text is stored as it was submitted.
//   - A descriptor is printed with its entry messages written out.
//   - In both, a new schema gets map<> fields instead if no position depends on an entry; see WithMapFields.
//   - The linked descriptor has the written messages first, so an index in it is the index in a record.

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/options"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"github.com/jhump/protoreflect/v2/protoprint"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

type protoSchema struct {
	file  protoreflect.FileDescriptor
	types *protoregistry.Types // resolves Any
	bytes int                  // estimates the memory of file and types
	// allOptional means that no message has a required field, which saves the library a traversal of each record.
	allOptional bool
	// hasClosedEnums is set if a field has an enum that accepts only its declared numbers, as in proto2.
	hasClosedEnums bool
}

func parseProtobuf(text string, refs []Source) (*Schema, error) {
	files, err := loadProtoFiles(text, refs)
	if err != nil {
		return nil, err
	}
	l := protoLinker{files: files, linked: map[string]*linkedProto{}}
	root, err := l.link(protoFileName)
	if err != nil {
		return nil, err
	}
	types := messageTypes(root.file)
	s := &Schema{typ: Protobuf, codec: &protoSchema{
		file: root.file, types: types, bytes: l.memoryBytes,
		allOptional: !hasRequiredFields(types), hasClosedEnums: hasClosedEnums(types),
	}}
	if root.printed != "" {
		s.text, s.normalized = root.printed, root.printed
	} else {
		s.text, s.normalized = text, cmp.Or(files[protoFileName].moveEntriesLast(), text)
		s.hasWrittenEntries = len(files[protoFileName].entries) > 0
	}
	s.numbering = string(appendNumbering(nil, root.file.Messages()))
	if s.canonical, s.normalCanonical, err = canonicalForms(root, s.numbering); err != nil {
		return nil, err
	}
	unwrapped, err := l.registry.FindFileByPath(protoFileName) // the linker's wrapper hides the edition
	if err != nil {
		return nil, err
	}
	s.serialized, err = serializeProto(unwrapped)
	return s, err
}

func serializeProto(file protoreflect.FileDescriptor) (string, error) {
	descriptor := protodesc.ToFileDescriptorProto(file)
	descriptor.SourceCodeInfo = nil
	dropUninterpreted(descriptor) // Protobuf runtimes expect options to be interpreted
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(descriptor)
	return base64.StdEncoding.EncodeToString(raw), err
}

// protoLinker links the files of one schema. Like Confluent's registry, it requires that all types resolve, but not
// that all options and imports do.
type protoLinker struct {
	files    map[string]*protoFile
	linked   map[string]*linkedProto // nil while the file's imports are being linked
	registry protoregistry.Files
	printed  protoLoader // limits the texts that are printed from descriptors
	// memoryBytes estimates the memory of the files that were linked from text.
	memoryBytes int
}

type linkedProto struct {
	file    linker.File // without the missing imports
	imports []protoImport
	printed string // empty unless the source is a descriptor
}

type protoImport struct {
	path         string
	public, weak bool
}

var errMissingImport = errors.New("missing import")

// link links a file after its imports. It returns errMissingImport if no reference or built-in file has the path.
func (l *protoLinker) link(path string) (*linkedProto, error) {
	if done, seen := l.linked[path]; done != nil {
		return done, nil
	} else if seen {
		return nil, fmt.Errorf("%s imports itself", path)
	}
	f := l.files[path]
	switch builtin, _ := builtinImport(path); {
	case builtin.Desc != nil:
		// Built-in files import each other, so a registered copy would define their symbols twice.
		return l.addBuiltin(builtin.Desc)
	case f != nil:
	case builtin.Source != nil:
		text, _ := io.ReadAll(builtin.Source) // it is in memory
		var err error
		if f, err = new(protoLoader).load(Source{path, string(text)}); err != nil {
			return nil, err
		}
	default:
		return nil, errMissingImport
	}
	l.linked[path] = nil
	result := &linkedProto{imports: importsOf(f.descriptor)}
	var found []protoImport
	var dependencies linker.Files
	var missing []string
	for _, imp := range result.imports {
		switch imported, err := l.link(imp.path); {
		case errors.Is(err, errMissingImport):
			missing = append(missing, imp.path)
		case err != nil:
			return nil, err
		default:
			found, dependencies = append(found, imp), append(dependencies, imported.file)
		}
	}
	var err error
	if f.parsed == nil {
		// A descriptor can hold things that text cannot express, so use only the text that will be stored.
		setImports(f.descriptor, result.imports)
		if result.printed, err = printDescriptor(f.descriptor, &l.registry); err != nil {
			return nil, err
		}
		if f, err = l.printed.load(Source{path, result.printed}); err != nil {
			return nil, err
		}
	}
	setImports(f.descriptor, found)
	if result.file, err = l.linkText(f, dependencies); err != nil {
		if len(missing) > 0 {
			err = fmt.Errorf("%w (no reference is named %s)", err, strings.Join(missing, " or "))
		}
		return nil, err
	}
	l.linked[path] = result
	return result, nil
}

func (l *protoLinker) addBuiltin(file protoreflect.FileDescriptor) (*linkedProto, error) {
	var dependencies linker.Files
	for i := range file.Imports().Len() {
		imported, err := l.link(file.Imports().Get(i).Path())
		if err != nil {
			return nil, err
		}
		dependencies = append(dependencies, imported.file)
	}
	added, err := l.add(file, dependencies)
	l.linked[file.Path()] = &linkedProto{file: added}
	return l.linked[file.Path()], err
}

func (l *protoLinker) add(file protoreflect.FileDescriptor, dependencies linker.Files) (linker.File, error) {
	if err := l.registry.RegisterFile(file); err != nil {
		return nil, err
	}
	return linker.NewFile(file, dependencies)
}

func (l *protoLinker) linkText(f *protoFile, dependencies linker.Files) (linker.File, error) {
	// The linker reports an unknown option like an unknown type, so check a copy without options first.
	bare := parser.Clone(f.parsed)
	dropUninterpreted(bare.FileDescriptorProto())
	if _, err := linker.Link(bare, dependencies, nil, reporter.NewHandler(nil)); err != nil {
		return nil, err
	}
	ignoreErrors := reporter.NewReporter(func(reporter.ErrorWithPos) error { return nil }, nil)
	linked, err := linker.Link(f.parsed, dependencies, nil, reporter.NewHandler(ignoreErrors))
	if linked == nil {
		return nil, err
	}
	f.restoreMaps() // first, because the value of an option can have one of these maps
	f.canonicalizeAggregates()
	if _, err := options.InterpretOptionsLenient(linked); err != nil {
		return nil, err
	}
	f.moveImplicitLast(f.descriptor.MessageType)
	if f.descriptor.GetSyntax() == "proto3" {
		moveZeroFirst(f.descriptor.EnumType)
		forEachMessage(f.descriptor.MessageType, func(m *messageProto) { moveZeroFirst(m.EnumType) })
	}
	// Rebuilding the file drops the syntax tree, and rejects what no Protobuf runtime could load.
	file, err := protodesc.NewFile(f.descriptor, &l.registry)
	if err != nil {
		return nil, err
	}
	l.memoryBytes += descriptorMemory(f.descriptor)
	return l.add(file, dependencies)
}

// moveZeroFirst undoes the sorting of negative enum values by Confluent's registry, which runtimes reject in proto3.
func moveZeroFirst(enums []*descriptorpb.EnumDescriptorProto) {
	for _, e := range enums {
		if len(e.Value) > 0 && e.Value[0].GetNumber() != 0 {
			slices.SortStableFunc(e.Value, func(a, b *descriptorpb.EnumValueDescriptorProto) int {
				return falseFirst(a.GetNumber() != 0, b.GetNumber() != 0)
			})
		}
	}
}

func dropUninterpreted(file *descriptorpb.FileDescriptorProto) {
	editUninterpreted(file.ProtoReflect(), func([]*uninterpretedOption) []*uninterpretedOption { return nil })
}

// importsOf returns the distinct imports of a file.
func importsOf(file *descriptorpb.FileDescriptorProto) (imports []protoImport) {
	for i, path := range file.Dependency {
		imp := protoImport{
			path, slices.Contains(file.PublicDependency, int32(i)), slices.Contains(file.WeakDependency, int32(i)),
		}
		if !slices.Contains(file.Dependency[:i], path) {
			imports = append(imports, imp)
		}
	}
	return imports
}

func setImports(file *descriptorpb.FileDescriptorProto, imports []protoImport) {
	file.Dependency, file.PublicDependency, file.WeakDependency = nil, nil, nil
	for i, imp := range imports {
		file.Dependency = append(file.Dependency, imp.path)
		if imp.public {
			file.PublicDependency = append(file.PublicDependency, int32(i))
		} else if imp.weak {
			file.WeakDependency = append(file.WeakDependency, int32(i))
		}
	}
}

// printDescriptor returns text in which the messages of a descriptor keep their indexes. It modifies the descriptor.
func printDescriptor(descriptor *descriptorpb.FileDescriptorProto, imports *protoregistry.Files) (string, error) {
	for _, m := range descriptor.MessageType {
		writeOutNested(m)
	}
	// Missing imports are printed too. Linking the text reports the types that they leave unresolved.
	file, err := protodesc.FileOptions{AllowUnresolvable: true}.New(descriptor, imports)
	if err != nil {
		return "", err
	}
	printed, err := printProto(file)
	return printerFlaws.ReplaceAllString(printed, "$1$2$3"), err
}

// printerFlaws matches a string literal, or one of two characters that the printer must not write: the dot before the
// name of an extension within the value of an option, and the plus sign of an exponent, which Java cannot parse.
var printerFlaws = regexp.MustCompile(`("(?:[^"\\]|\\.)*")|(\[)\.|(\de)\+`)

func printProto(file protoreflect.FileDescriptor) (string, error) {
	printer := protoprint.Printer{Compact: true, ForceFullyQualifiedNames: true}
	var printed limitedText
	if err := printer.PrintProtoFile(file, &printed); err != nil {
		return "", err
	}
	return string(printed), nil
}

// limitedText is a writer that fails beyond MaxBytes. One byte of a descriptor can become a line with several long
// names.
type limitedText []byte

func (t *limitedText) Write(b []byte) (int, error) {
	if len(*t)+len(b) > MaxBytes {
		return 0, errTooLargeFormatted
	}
	*t = append(*t, b...)
	return len(b), nil
}
