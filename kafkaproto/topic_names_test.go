package kafkaproto

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
)

func TestTopicNameRoundTrip(t *testing.T) {
	for _, tc := range []struct{ topic, namespace, stream string }{
		{"orders", "default", "orders"},
		{"shop.orders", "shop", "orders"},
		{"shop.orders.eu", "shop", "orders.eu"},
		{"a-b_c.x", "a-b_c", "x"},
		{"__debezium-heartbeat.srv", "default", "__debezium-heartbeat.srv"},
		{"default.orders", "default", "default.orders"},
		{".x", "default", ".x"},
		{"x.", "default", "x."},
		{"x...", "default", "x..."},
		{"x..y", "x", ".y"},
		{strings.Repeat("n", 129) + ".x", "default", strings.Repeat("n", 129) + ".x"},
	} {
		namespace, stream, err := splitTopicName(tc.topic)
		if err != nil || namespace != tc.namespace || stream != tc.stream {
			t.Errorf("split %q: %q %q %v", tc.topic, namespace, stream, err)
		}
		if got := ids.TopicName(namespace, stream); got != tc.topic {
			t.Errorf("join %q %q: %q, want %q", namespace, stream, got, tc.topic)
		}
	}
}

// FuzzNames checks that join reverses split for every valid topic name.
func FuzzNames(f *testing.F) {
	for _, s := range []string{"a", "a.b", ".", "..", "a..b", "default.x", "x.", ".x", "é", strings.Repeat("a", 249)} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, topic string) {
		namespace, stream, err := splitTopicName(topic)
		if err != nil {
			return
		}
		if got := ids.TopicName(namespace, stream); got != topic {
			t.Errorf("%q splits into stream %q and namespace %q, which join to %q", topic, stream, namespace, got)
		}
	})
}
