package roster

import (
	"time"

	"github.com/felixlog/felix/internal/ids"
)

// Kafka's names for the states of a group.
const (
	Empty       = "Empty"
	Assigning   = "Assigning"   // the target assignment is out of date
	Reconciling = "Reconciling" // some member has not reached its target
	Stable      = "Stable"
)

// Topic is a topic that members can read.
type Topic struct {
	ID         ids.TopicID
	Partitions int
}

// Env is the input to a step of a group that does not come from the request.
type Env struct {
	Now            time.Time
	SessionTimeout time.Duration
	// Topic looks up a topic. Its results change only together with MetadataVersion.
	Topic           func(name string) (Topic, bool)
	MetadataVersion uint64
	MaxMembers      int // 0 means unlimited
	// Fits reports whether a group that uses the given number of bytes may use more.
	Fits func(used, more int) bool
}

// Admits reports whether a group with the given number of members may have another.
func (e *Env) Admits(members int) bool { return e.MaxMembers == 0 || members < e.MaxMembers }
