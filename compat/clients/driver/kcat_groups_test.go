package driver

import (
	"os"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
)

func TestRevocationThatIsReadLateKeepsItsPlace(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	p := &timedPipe{file: r}
	assigned := p.date(agent.Event{At: 1, Owned: &agent.Owned{Assigned: []int32{0}}})
	if _, err := w.WriteString("revoked"); err != nil {
		t.Fatal(err)
	}
	written := time.Now().UnixMicro()
	if _, err := p.Read(make([]byte, 16)); err != nil {
		t.Fatal(err)
	}
	revoked := p.date(agent.Event{At: written + 1000, Owned: &agent.Owned{Revoked: []int32{0}}})
	if assigned.At != 1 || revoked.At < assigned.At || revoked.At > written {
		t.Errorf("assigned at %d, revoked at %d, written at %d", assigned.At, revoked.At, written)
	}
}
