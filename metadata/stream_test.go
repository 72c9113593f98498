package metadata

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestStreamEnumsRoundTrip(t *testing.T) {
	for _, w := range []string{"Stream", "Queue"} {
		if k, err := ParseStreamKind(w); err != nil || k.String() != w {
			t.Errorf("%s: %v, %v", w, k, err)
		}
	}
	for _, w := range []string{"AtLeastOnce", "AtMostOnce"} {
		if d, err := ParseDelivery(w); err != nil || d.String() != w {
			t.Errorf("%s: %v, %v", w, d, err)
		}
	}
	for _, w := range []string{"modulo", "jump_hash"} {
		if r, err := ParseRouting(w); err != nil || r.String() != w {
			t.Errorf("%s: %v, %v", w, r, err)
		}
	}
	for _, w := range []string{"", "stream", "STREAM", "Cache"} {
		if _, err := ParseStreamKind(w); err == nil {
			t.Errorf("ParseStreamKind(%q) succeeded, want an error", w)
		}
	}
	if got := StreamKind(9).String(); got != "unknown" {
		t.Errorf("kind 9 is %q", got)
	}
}

func TestOnlyInternalTopicsWithoutAFixedIDStoreCaches(t *testing.T) {
	another := TransactionsTopicID
	another[len(another)-1]++
	for id, want := range map[ids.TopicID]bool{GroupsTopicID: false, TransactionsTopicID: false, another: false, {1}: true} {
		if got := (&Topic{ID: id, Internal: true}).StoresCache(); got != want {
			t.Errorf("topic %v: got %v, want %v", id, got, want)
		}
	}
}
