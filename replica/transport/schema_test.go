package transport

import (
	"fmt"
	"maps"
	"reflect"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// addedElements holds the metadata version of each field and value that was added after the last release. Senders must
// check that version: an older node ignores an unknown field, and closes the connection after an unknown value.
var addedElements = testutil.Schema{}

func TestMessagesAreCompatibleWithTheLastRelease(t *testing.T) {
	s := testutil.Schema{}
	for number := range fieldCount {
		var m replica.Message
		f := fields{decoding: true}
		f.values[number] = 1
		f.bindMessage(&m)
		if path := nonZeroPath(reflect.ValueOf(m), "Message"); path != "" {
			s[fmt.Sprintf("field %s = %d", path, number)] = 0
		}
	}
	for name, set := range map[string]func(*replica.Message, uint8){
		"type":     func(m *replica.Message, v uint8) { m.Type = replica.MessageType(v) },
		"health":   func(m *replica.Message, v uint8) { m.Health = replica.Health(v) },
		"log kind": func(m *replica.Message, v uint8) { m.Shard.Kind = ids.LogKind(v) },
	} {
		for value := range uint8(64) {
			m := replica.Message{Type: replica.MsgProbe, Shard: ids.ShardID{Topic: ids.TopicID{1}}}
			set(&m, value)
			if _, err := parseHeader(appendHeader(nil, &m), &m, 0); err == nil {
				s[fmt.Sprint(name, " ", value)] = 0
			}
		}
	}
	maps.Copy(s, addedElements)
	s.CheckAgainstRelease(t, int(metadata.MetadataLatest))
}

// nonZeroPath returns the path to the first part of v that is not zero, or "".
func nonZeroPath(v reflect.Value, path string) string {
	switch {
	case v.IsZero():
		return ""
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if !value.IsZero() {
				return nonZeroPath(value, path+"."+field.Name)
			}
		}
	case v.Kind() == reflect.Array:
		for i := range v.Len() {
			if !v.Index(i).IsZero() {
				return nonZeroPath(v.Index(i), fmt.Sprintf("%s[%d]", path, i))
			}
		}
	}
	return path
}
