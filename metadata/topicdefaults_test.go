package metadata

import (
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestTopicDefaultsPrecedence(t *testing.T) {
	node := kafkaconfig.DefaultTopicConfig()
	node.RetentionMs = 5
	b := NewBuilder(NewImage(node))
	for _, topic := range []*Topic{
		{ID: ids.TopicID{1}, Name: "a"},
		{ID: ids.TopicID{2}, Name: "b", Overrides: map[string]string{"retention.ms": "7"}},
		{ID: ids.TopicID{3}, Name: "c", Internal: true},
	} {
		if err := b.PutTopic(topic); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct {
		defaults map[string]string
		want     int64
	}{
		{map[string]string{"log.retention.hours": "-1"}, -1},
		{map[string]string{"log.retention.hours": "1", "log.retention.minutes": "1"}, 60_000},
		{nil, 5},
	} {
		if err := b.SetTopicDefaults(step.defaults); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]int64{"a": step.want, "b": 7, "c": 5} {
			if got := b.Current().Topic("", "", name).Config.RetentionMs; got != want {
				t.Errorf("with %v, topic %s has retention.ms %d, want %d", step.defaults, name, got, want)
			}
		}
	}
}
