package native

import (
	"slices"
	"testing"
)

// TestQueue consumes Kafka records as a queue. The first record succeeds, and the others become dead letters.
func TestQueue(t *testing.T) {
	forEachAPI(t, func(t *testing.T, a *agent) {
		stream := suite.server.createDurable(t, 1)
		suite.server.produce(t, stream, 0, []byte("ok"), []byte("x"), []byte("y"))
		got := a.call(t, "work_queue", request{"client": "dev", "stream": stream}).Notices
		want := []string{"ok/1 x/1 y/1", "x/2 y/2", "x/3 y/3", "x/4", "x/5", "y/4", "y/5", "", "dead [1, 2]", "x/1", "dead []"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
