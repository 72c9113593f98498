package ids_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestTopicIDText(t *testing.T) {
	id := ids.TopicID{0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, 0xfe, 0xdc, 0xba, 0x98, 0x76, 0x54, 0x32, 0x10}
	const text = "01234567-89ab-cdef-fedc-ba9876543210"
	if got := id.String(); got != text {
		t.Errorf("String() = %q, want %q", got, text)
	}
	back, err := ids.ParseTopicID(text)
	if err != nil || back != id {
		t.Errorf("ParseTopicID(%q) = %v, %v, want %v", text, back, err, id)
	}
	if got, want := (ids.ShardID{Topic: id, Partition: 7}).String(), text+"/7"; got != want {
		t.Errorf("ShardID.String() = %q, want %q", got, want)
	}
}

func TestParseTopicIDRejectsInvalidText(t *testing.T) {
	for _, text := range []string{"", "01234567", "01234567-89ab-cdef-fedc-ba987654321", "0123456789ab-cdef-fedc-ba9876543210--", "zz234567-89ab-cdef-fedc-ba9876543210"} {
		if _, err := ids.ParseTopicID(text); !errors.Is(err, ids.ErrBadTopicID) {
			t.Errorf("ParseTopicID(%q) = %v, want ErrBadTopicID", text, err)
		}
	}
}

func TestNewTopicID(t *testing.T) {
	seen := map[ids.TopicID]bool{}
	for range 10_000 {
		id := ids.NewTopicID()
		if text := id.Base64(); text[0] == '-' || id.String()[14] != '4' || seen[id] {
			t.Fatalf("invalid or duplicate id %v (%s)", id, text)
		}
		seen[id] = true
	}
}

func TestShardDirNames(t *testing.T) {
	s := ids.ShardID{Topic: ids.TopicID{1}, Partition: 3}
	for name, want := range map[string]ids.ShardID{"3": s, "3.queue": s.WithKind(ids.QueueLog)} {
		if got, ok := ids.ParseShardDir(s.Topic, name); !ok || got != want {
			t.Errorf("ParseShardDir(%q) = %v, %t; want %v", name, got, ok, want)
		}
	}
	for _, name := range []string{"", "-1", "03", ".queue", "3.removed", "3.queue.removed", "2147483648"} {
		if _, ok := ids.ParseShardDir(s.Topic, name); ok {
			t.Errorf("ParseShardDir accepted %q", name)
		}
	}
}

func TestValidNodeID(t *testing.T) {
	longest := ids.NodeID(strings.Repeat("n", ids.MaxNameLength))
	for id, want := range map[ids.NodeID]bool{
		"node-1": true, "_a.example.com": true, longest: true,
		"": false, "..": false, "*.example.com": false, "a/b": false, longest + "n": false,
	} {
		if id.Valid() != want {
			t.Errorf("%q: got %t, want %t", id, !want, want)
		}
	}
}
