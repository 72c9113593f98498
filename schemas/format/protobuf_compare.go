package format

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

func (s *protoSchema) compare(c *comparison, writer codec) {
	w := writer.(*protoSchema).file
	if s.file.Package() != w.Package() {
		c.failf("the reader's package is %q, but the writer's is %q", s.file.Package(), w.Package())
		return
	}
	protoComparison{c, map[[2]protoreflect.FullName]bool{}}.checkDeclared(s.file.Messages(), w.Messages())
}

type protoComparison struct {
	*comparison
	seen map[[2]protoreflect.FullName]bool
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
	pair := [2]protoreflect.FullName{r.FullName(), w.FullName()}
	if c.seen[pair] || !c.spend(r.Fields().Len()+w.Fields().Len()) {
		return
	}
	c.seen[pair] = true
	// origins maps each oneof of the reader to the writer's oneof or independent field that it contains.
	origins := map[protoreflect.OneofDescriptor]protoreflect.Descriptor{}
	// retained holds the writer's oneofs of which the reader has a member.
	retained := map[protoreflect.OneofDescriptor]bool{}
	for i := range r.Fields().Len() {
		rf := r.Fields().Get(i)
		wf := w.Fields().ByNumber(rf.Number())
		if wf == nil {
			if rf.Cardinality() == protoreflect.Required {
				c.failf("only the reader requires field %s", rf.Name())
			}
			continue
		}
		c.checkField(rf, wf)
		var origin protoreflect.Descriptor = wf
		if oneof := declaredOneof(wf); oneof != nil {
			origin, retained[oneof] = oneof, true
		}
		if oneof := declaredOneof(rf); oneof != nil {
			if origins[oneof] != nil && origins[oneof] != origin {
				c.failf("oneof %s joins independent fields", oneof.Name())
			}
			origins[oneof] = origin
		}
	}
	for i := range w.Fields().Len() {
		wf := w.Fields().Get(i)
		switch oneof := declaredOneof(wf); {
		case r.Fields().ByNumber(wf.Number()) != nil:
		case wf.Cardinality() == protoreflect.Required:
			c.failf("the reader lacks required field %s", wf.Name())
		case oneof == nil:
		case retained[oneof], r.Oneofs().ByName(oneof.Name()) != nil:
			// A oneof can only be removed as a whole. Otherwise the reader takes a removed member for "not set".
			c.failf("the reader's oneof %s lacks field %s", oneof.Name(), wf.Name())
		}
	}
}

// declaredOneof returns the oneof of f, unless it only stands for proto3's "optional".
func declaredOneof(f protoreflect.FieldDescriptor) protoreflect.OneofDescriptor {
	if oneof := f.ContainingOneof(); oneof != nil && !oneof.IsSynthetic() {
		return oneof
	}
	return nil
}

func (c protoComparison) checkField(r, w protoreflect.FieldDescriptor) {
	c.push(string(r.Name()))
	defer c.pop()
	switch group := kindGroup(r.Kind()); {
	case group != kindGroup(w.Kind()):
		c.failf("%s cannot be read as %s", w.Kind(), r.Kind())
	case r.Message() == nil:
		// Like Confluent's registry, compare only the labels that are written in both schemas.
		bothLabelled := hasLabel(r) && hasLabel(w)
		if group != protoreflect.BytesKind && bothLabelled && r.Cardinality() != w.Cardinality() {
			c.failf("the numeric field is %s in the writer, but %s in the reader", w.Cardinality(), r.Cardinality())
		}
	case r.IsMap() != w.IsMap():
		c.failf("the field is a map in only one schema")
	case r.IsMap(), nameInPackage(r.Message()) == nameInPackage(w.Message()):
		c.checkMessage(r.Message(), w.Message())
	default:
		c.failf("%s cannot be read as %s", w.Message().FullName(), r.Message().FullName())
	}
}

func hasLabel(f protoreflect.FieldDescriptor) bool {
	return f.HasOptionalKeyword() || f.Cardinality() != protoreflect.Optional
}

func nameInPackage(m protoreflect.MessageDescriptor) string {
	return strings.TrimPrefix(string(m.FullName()), string(m.ParentFile().Package())+".")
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
