package roster

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/deadline"
	"github.com/felixlog/felix/internal/errcode"
)

// Member epochs with a special meaning in a heartbeat.
const (
	JoinEpoch        = 0
	LeaveEpoch       = -1
	StaticLeaveEpoch = -2 // a static member stops, and keeps its assignment for one session timeout
)

// Client identifies a member and the process that runs it.
type Client struct {
	ID, InstanceID, RackID, ClientID, ClientHost string
}

func (c *Client) client() *Client { return c } //nolint:unused // called through a type parameter

// TextBytes returns the length of c's strings.
func (c *Client) TextBytes() int {
	return len(c.ID) + len(c.InstanceID) + len(c.RackID) + len(c.ClientID) + len(c.ClientHost)
}

// CheckHeartbeat validates the sender and the epoch of a heartbeat in a protocol that has static members.
func (c *Client) CheckHeartbeat(epoch int32) error {
	switch {
	case c.ID == "":
		return errcode.Newf(errcode.InvalidRequest, "the member id must not be empty")
	case epoch < StaticLeaveEpoch:
		return errcode.Newf(errcode.InvalidRequest, "the member epoch must be at least -2")
	case epoch == StaticLeaveEpoch && c.InstanceID == "":
		return errcode.Newf(errcode.InvalidRequest, "member epoch -2 requires an instance id")
	}
	return nil
}

// Epochs are a member's stored epochs.
type Epochs struct{ Epoch, PreviousEpoch int32 }

func (e *Epochs) epochs() *Epochs { return e } //nolint:unused // called through a type parameter

// Accepts reports whether a heartbeat may have the given epoch. The previous one means that the response with the
// current one was lost. That is harmless only if ownsOnlyAssigned: the member uses nothing that it has had to release.
func (e *Epochs) Accepts(epoch int32, ownsOnlyAssigned func() bool) bool {
	return epoch < 0 || epoch == e.Epoch || epoch < e.Epoch && epoch == e.PreviousEpoch && ownsOnlyAssigned()
}

// Session is the state of a member that is not stored.
type Session struct {
	// RebalanceEnd is when the member must have revoked, rejoined or synced. It is zero if nothing is due, and takes
	// effect at the next Roster.Renew.
	RebalanceEnd time.Time

	id      string
	bytes   int
	timeout deadline.Entry[Session]
}

func (s *Session) session() *Session { return s } //nolint:unused // called through a type parameter

// Member is a pointer to a struct that embeds Client, Epochs and Session.
type Member interface {
	comparable
	client() *Client
	epochs() *Epochs
	session() *Session
}

// Roster holds the members of a group. Lookups return a nil M for a missing member.
type Roster[M Member] struct {
	members    map[string]M
	byInstance map[string]M
	timeouts   deadline.Queue[Session]
	bytes      int
	changed    map[string]bool // IDs of the members changed or removed since TakeChanged
}

// New returns an empty roster.
func New[M Member]() *Roster[M] {
	return &Roster[M]{members: map[string]M{}, byInstance: map[string]M{}, changed: map[string]bool{}}
}

// Get returns the member with the given ID.
func (r *Roster[M]) Get(id string) M { return r.members[id] }

// Static returns the member with the given instance ID.
func (r *Roster[M]) Static(instance string) M { return r.byInstance[instance] }

// Len returns the number of members.
func (r *Roster[M]) Len() int { return len(r.members) }

// Bytes returns the sum of the sizes that were passed to Add and Resize.
func (r *Roster[M]) Bytes() int { return r.bytes }

// All iterates over the members in any order. The caller may remove members meanwhile.
func (r *Roster[M]) All() iter.Seq[M] { return maps.Values(r.members) }

// IDs returns the members' IDs, sorted.
func (r *Roster[M]) IDs() []string { return slices.Sorted(maps.Keys(r.members)) }

// Sorted returns the members, sorted by ID.
func (r *Roster[M]) Sorted() []M {
	return slices.SortedFunc(r.All(), func(a, b M) int { return strings.Compare(a.client().ID, b.client().ID) })
}

// Add adds m, which uses the given bytes of memory. It has no timeout until Renew. To change a member's IDs, remove it
// and add it again.
func (r *Roster[M]) Add(m M, bytes int) {
	c := m.client()
	r.members[c.ID], m.session().id, m.session().bytes = m, c.ID, 0
	if c.InstanceID != "" {
		r.byInstance[c.InstanceID] = m
	}
	r.Resize(m, bytes)
	r.Touch(m)
}

// Resize sets the bytes of memory that m uses.
func (r *Roster[M]) Resize(m M, bytes int) {
	r.bytes += bytes - m.session().bytes
	m.session().bytes = bytes
}

// Remove removes m and its timeout.
func (r *Roster[M]) Remove(m M) {
	delete(r.members, m.client().ID)
	delete(r.byInstance, m.client().InstanceID)
	r.timeouts.Remove(&m.session().timeout)
	r.Resize(m, 0)
	r.Touch(m)
}

// Touch notes that the stored state of m has changed.
func (r *Roster[M]) Touch(m M) { r.changed[m.client().ID] = true }

// TakeChanged returns the sorted IDs of the members that were added, removed or touched since the last call.
func (r *Roster[M]) TakeChanged() []string {
	changed := slices.Sorted(maps.Keys(r.changed))
	clear(r.changed)
	return changed
}

// Renew makes m expire at sessionEnd, or at its RebalanceEnd if that is earlier.
func (r *Roster[M]) Renew(m M, sessionEnd time.Time) {
	s := m.session()
	if !s.RebalanceEnd.IsZero() && s.RebalanceEnd.Before(sessionEnd) {
		sessionEnd = s.RebalanceEnd
	}
	r.timeouts.Set(s, &s.timeout, sessionEnd)
}

// Shorten makes m expire no later than end.
func (r *Roster[M]) Shorten(m M, end time.Time) {
	if end.Before(m.session().timeout.Deadline()) {
		r.Renew(m, end)
	}
}

// Deadline returns when Expired is next due, or the zero time.
func (r *Roster[M]) Deadline() time.Time { return r.timeouts.Next() }

// Expired iterates over the members whose time is up, with the reason. The caller must remove each.
func (r *Roster[M]) Expired(now time.Time) iter.Seq2[M, string] {
	return func(yield func(M, string) bool) {
		for s := r.timeouts.PopExpired(now); s != nil; s = r.timeouts.PopExpired(now) {
			reason := SessionTimedOut
			if !s.RebalanceEnd.IsZero() && !now.Before(s.RebalanceEnd) {
				reason = RebalanceTimedOut
			}
			if !yield(r.members[s.id], reason) {
				return
			}
		}
	}
}

// Find returns the member that has sent a request other than a join.
func (r *Roster[M]) Find(id, instance string) (M, error) {
	var none M
	m := r.members[id]
	if instance != "" {
		m = r.byInstance[instance]
	}
	switch {
	case m == none:
		return none, ErrUnknownMember
	case m.client().ID != id:
		return none, ErrFencedInstance
	}
	return m, nil
}

// Joiner returns the member that a joining client is or replaces, or nil if it is new. A static member is replaced if
// it has announced that it stops. For any other, checkRunning returns the error, or nil to replace it anyway.
func (r *Roster[M]) Joiner(c *Client, checkRunning func(M) error) (M, error) {
	var none M
	static, sameID := r.byInstance[c.InstanceID], r.members[c.ID]
	if static == none || static == sameID {
		return cmp.Or(static, sameID), nil
	}
	if static.epochs().Epoch != StaticLeaveEpoch {
		if err := checkRunning(static); err != nil {
			return none, err
		}
	}
	if sameID != none { // two members would have one ID
		return none, ErrFencedInstance
	}
	return static, nil
}
