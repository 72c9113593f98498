package recovery

import (
	"testing"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestMirrorsCopyIsListedOnceItHasOutlivedItsRetention(t *testing.T) {
	topic := &metadata.Topic{
		Name:   "orders",
		Config: &kafkaconfig.TopicConfig{CleanupDelete: true, RetentionMs: time.Hour.Milliseconds()},
		Mirror: &metadata.MirroredTopic{Name: "primary", State: metadata.Mirroring},
	}
	for age, want := range map[time.Duration]int{time.Minute: 0, 2 * time.Hour: 1} {
		var expired expiredTopics
		expired.check(topic, time.Now().Add(-age).UnixMilli())
		if got := len(expired.sorted()); got != want {
			t.Errorf("%d topics are listed for records that are %v old, want %d", got, age, want)
		}
	}
}
