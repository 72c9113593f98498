package mirror

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// newTestGate returns a Gate for two mirrors, which have the topics 1 and 2.
func newTestGate(t *testing.T) *Gate {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	for i, name := range []string{"first", "second"} {
		b.PutMirror(&metadata.Mirror{Name: name})
		if err := b.PutTopic(&metadata.Topic{
			ID: ids.TopicID{byte(i + 1)}, Name: name, Mirror: &metadata.MirroredTopic{Name: name},
		}); err != nil {
			t.Fatal(err)
		}
	}
	return NewGate(b.Current, zap.NewNop())
}

func TestWaitingGroupsAreLimitedInBytesForEachMirror(t *testing.T) {
	gate := newTestGate(t)
	for i := range 1000 {
		if gate.Admit(ids.TopicID{1}, fmt.Sprint(i, strings.Repeat("x", 32_000)), "", false) == nil {
			t.Fatal("a group did not have to wait")
		}
	}
	if gate.Admit(ids.TopicID{2}, "g", "", false) == nil {
		t.Fatal("the other mirror's group did not have to wait")
	}
	waiting := gate.waiting(0)
	if len(waiting) > 70 {
		t.Errorf("%d groups are waiting", len(waiting))
	}
	gate.release(waiting)
	if err := gate.Admit(ids.TopicID{2}, "g", "", false); err != nil {
		t.Error(err)
	}
}

func TestAdmissionCoversOnlyTheRequestsThatPrecededTheReading(t *testing.T) {
	gate, topic := newTestGate(t), ids.TopicID{1}
	_ = gate.Admit(topic, "g", "monitor", false)
	waiting := gate.waiting(0)
	_ = gate.Admit(topic, "g", "consumer", false)

	foreign, blocked := waiting[0], waiting[0]
	foreign.Gate++
	blocked.Except = []ids.TopicID{topic}
	if gate.release([]waitingGroup{foreign, blocked}); gate.Admit(topic, "g", "monitor", false) == nil {
		t.Error("a client was admitted without its offsets")
	}
	gate.release(waiting)
	if gate.Admit(topic, "g", "monitor", false) != nil || gate.Admit(topic, "g", "consumer", false) == nil {
		t.Error("the admission does not follow the order of the requests")
	}
}

func TestGroupWaitsForATopicThatHasNoCopyYet(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutMirror(&metadata.Mirror{Name: "m", Tenant: "t", Reserved: []string{"orders"}, ExcludeGroups: []string{"own"}})
	if err := b.PutTopic(&metadata.Topic{
		ID: ids.TopicID{1}, Tenant: "t", Namespace: ids.DefaultNamespace, Name: "just-created",
		Mirror: &metadata.MirroredTopic{Name: "m"},
	}); err != nil {
		t.Fatal(err)
	}
	gate := NewGate(b.Current, zap.NewNop())
	for _, c := range []struct {
		tenant, topic, group string
		waits                bool
	}{
		{"t", "orders", "g", true},
		{"t", "just-created", "g", true},
		{"t", "orders", "own", false},
		{"t", "unknown", "g", false},
		{"other", "orders", "g", false},
	} {
		if err := gate.AdmitMissing(c.tenant, c.topic, c.group); (err != nil) != c.waits {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
