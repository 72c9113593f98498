package format

import (
	"strings"
	"testing"
)

const writtenMap = "repeated LabelsEntry labels=1;"

func TestEntriesThatShiftNoIndexBecomeMapFields(t *testing.T) {
	for name, text := range map[string]string{
		"text":            message(writtenMap + labelsEntry),
		"byte order mark": byteOrderMark + message("/* é */"+writtenMap+labelsEntry),
		"after messages":  message("message Z{}" + writtenMap + "int32 b=2; message A{} message B{}" + labelsEntry),
		"two levels":      message(writtenMap + "message A{" + writtenMap + "message B{}" + labelsEntry + "}" + labelsEntry),
		"two maps": message(writtenMap + "repeated .p.M.ByIdEntry by_id=2 [deprecated=true]; message A{}" + labelsEntry +
			"message ByIdEntry {option map_entry=true; int64 key=1; .p.M.A value=2;}"),
		"descriptor": descriptor(t, `package:"p" message_type{name:"M" nested_type{name:"A"}`+labelsField+"}"),
	} {
		s := mustParse(t, Protobuf, text)
		got := s.WithMapFields(nil)
		if strings.Contains(got, "map_entry") || canonical(mustParse(t, Protobuf, got)) != canonical(s) {
			t.Errorf("%s: got %s", name, got)
		}
		// Like confluent-kafka-go, this compiler counts each entry at the position of its field.
		file, err := compileVersion1(got, nil)
		if err != nil || string(appendNumbering(nil, file.Messages())) != s.Numbering() {
			t.Errorf("%s: the indexes differ in %s: %v", name, got, err)
		}
	}
}

func TestOtherEntriesStayWrittenOut(t *testing.T) {
	texts := map[string]string{
		"before a message":   message(writtenMap + labelsEntry + "message A{}"),
		"in another scope":   message(writtenMap + "message A{" + writtenMap + labelsEntry + "message B{}}" + labelsEntry),
		"beside a map field": message("map<string,M> a=2;" + writtenMap + "message A{}" + labelsEntry),
		"not repeated":       message("LabelsEntry labels=1;" + labelsEntry),
		"after a comment":    message(writtenMap + "// c\n" + labelsEntry + "int32 b=2;\n"),
		"with an option":     message(writtenMap + strings.Replace(labelsEntry, "=2", "=2 [deprecated=true]", 1)),
	}
	for name, c := range tolerated {
		texts[name] = c.text
	}
	for name, text := range texts {
		if got := mustParse(t, Protobuf, text).WithMapFields(nil); got != text {
			t.Errorf("%s: got %s", name, got)
		}
	}
}
