package agreement

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func TestNodeWithOtherSettingsIsReported(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	for i, ms := range []int64{1000, 5000, 5000} {
		b.PutNode(metadata.Node{
			ID: ids.NodeID(rune('a' + i)), Broker: ids.BrokerID(i + 1), Settings: metadata.NodeSettings{RetentionMs: ms},
		})
	}
	m := b.Build(1)
	if a, b := settingsProblem(m, "a"), settingsProblem(m, "b"); !strings.Contains(a, "retention_seconds") || b != "" {
		t.Errorf("got %q and %q", a, b)
	}
}
