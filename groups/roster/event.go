package roster

// Event explains to an operator why a member was removed or why a group rebalances. Groups of all types use it.
type Event struct {
	Reason                         string // empty if nothing has happened
	MemberID, ClientID, ClientHost string // empty if no member is the cause
}

// Reasons for the removal of a member.
const (
	SessionTimedOut   = "no heartbeat within the session timeout"
	RebalanceTimedOut = "no progress within the rebalance timeout, which is the client's max.poll.interval.ms"
)

// Reasons for a rebalance.
const (
	MemberJoined        = "a member joined"
	MemberLeft          = "a member left"
	MemberTimedOut      = "a member timed out"
	SubscriptionChanged = "a member changed its subscription"
	TopicsChanged       = "the subscribed topics or their partitions changed"
)

// Event returns the event in which c is the cause.
func (c *Client) Event(reason string) Event {
	return Event{Reason: reason, MemberID: c.ID, ClientID: c.ClientID, ClientHost: c.ClientHost}
}
