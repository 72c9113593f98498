package metadata

import (
	"testing"

	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func TestUnknownGroupConfigCanOnlyBeDeleted(t *testing.T) {
	for op, want := range map[kafkaconfig.ConfigOp]bool{kafkaconfig.ConfigDelete: true, kafkaconfig.ConfigSet: false} {
		err := new(GroupConfig).change(kafkaconfig.ConfigChange{Name: "streams.num.standby.replicas", Op: op, Value: "1"})
		if (err == nil) != want {
			t.Errorf("operation %d: got %v, want success %t", op, err, want)
		}
	}
}
