package command

import (
	"testing"

	"github.com/felixlog/felix/server/internal/config"
)

func TestRestoreIntoOpenContainerIsRejected(t *testing.T) {
	for _, open := range []bool{false, true} {
		c := &config.Config{NodeID: "node-1", Roles: []string{config.RoleBroker}, Open: open}
		if _, err := newRestore(c, "", nil); (err != nil) != open {
			t.Errorf("open is %v, and got %v", open, err)
		}
	}
}
