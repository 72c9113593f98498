package format

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

// The unmarshaller is the reference. Only a message in which it keeps an unknown field needs the traversal.
func TestScanFindsExactlyTheUnknownFields(t *testing.T) {
	declarations := []string{"map<int32, int32> f = 1;", "optional group F = 1 {}", "repeated group F = 1 {}", ""}
	for typ := range strings.FieldsSeq("int32 int64 uint32 uint64 sint32 sint64 bool E fixed32 sfixed32 float " +
		"fixed64 sfixed64 double string bytes M") {
		declarations = append(declarations, "optional "+typ+" f = 1;", "repeated "+typ+" f = 1;")
	}
	values := map[protowire.Type]string{
		protowire.VarintType: "\x07", protowire.Fixed32Type: "1234", protowire.Fixed64Type: "12345678",
		protowire.BytesType: "\x00", protowire.StartGroupType: "\x0c",
	}
	for _, declaration := range declarations {
		s := mustParse(t, Protobuf, fmt.Sprintf(`syntax = "proto2"; message M { %s } enum E { A = 0; }`, declaration))
		m := as[*protoSchema](s.codec).file.Messages().Get(0)
		for wireType, value := range values {
			data, message := append(protowire.AppendTag(nil, 1, wireType), value...), dynamicpb.NewMessage(m)
			budget := wireBudget{messages: maxRecordMessages, nameBytes: maxDecodedBytes}
			if err := budget.scan(data, m, 0); err != nil {
				t.Fatal(err)
			}
			if err := proto.Unmarshal(data, message); err != nil {
				t.Fatal(err)
			}
			if want := len(message.GetUnknown()) > 0; budget.sawUnknown != want {
				t.Errorf("%q with wire type %d: found an unknown field: %t, want %t", declaration, wireType, !want, want)
			}
			allocations := testing.AllocsPerRun(1, func() { _, _ = budget.unknownFields(message) })
			if !budget.sawUnknown && allocations > 0 {
				t.Errorf("%q with wire type %d: the message was traversed", declaration, wireType)
			}
		}
	}
}
