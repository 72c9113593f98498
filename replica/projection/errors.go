package projection

import "github.com/felixlog/felix/internal/errcode"

var (
	// ErrNotLoaded is returned before the first attempt to load.
	ErrNotLoaded = errcode.New(errcode.NotLeader, "projection: not loaded")
	// ErrLoading is returned while the log is being replayed.
	ErrLoading = errcode.New(errcode.CoordinatorLoading, "projection: loading")
	// ErrUnavailable is returned after a failure, until the next attempt to load. The cause is logged.
	ErrUnavailable = errcode.New(errcode.StorageFailed, "projection: unavailable after a failure; see the server log")
	// ErrClosed is returned after Drain or Close.
	ErrClosed = errcode.New(errcode.NotLeader, "projection: closed")
	// ErrFull is returned by Tx.CheckCapacity and Tx.Admit.
	ErrFull = errcode.New(errcode.Overloaded, "projection: too many writes are waiting to be committed")
	// ErrTimeout means that a reply waited for Options.CommitTimeout. The request's records may still be committed.
	ErrTimeout = errcode.New(errcode.Unacknowledged, "projection: timed out waiting for the commit")

	errUnknownTopic = errcode.New(errcode.UnknownShard, "projection: no such topic")
	errOtherService = errcode.New(errcode.Internal, "projection: another service uses the log")
)

// CoordinatorErrors holds the errors that a Kafka coordinator returns when its runtime fails a request.
type CoordinatorErrors struct {
	NotCoordinator, Loading, NotAvailable error
	TooLarge                              error // the records do not fit in a batch
}

// Map returns the coordinator's error for an error of a runtime or reply, or nil if err is nil.
func (c CoordinatorErrors) Map(err error) error {
	switch k := errcode.Of(err); {
	case err == nil:
		return nil
	case isNotLeader(err), k == errcode.LeadershipLost, k == errcode.NotCoordinator:
		// This includes NotReady, because Loading would keep the clients of an isolated leader from looking for another.
		return c.NotCoordinator
	case k == errcode.CoordinatorLoading:
		return c.Loading
	case k == errcode.RecordListTooLarge, k == errcode.BatchTooLarge:
		return c.TooLarge
	default:
		return c.NotAvailable
	}
}

// isNotLeader reports whether err means that the log is not led by this node, or not yet.
func isNotLeader(err error) bool {
	k := errcode.Of(err)
	return k == errcode.NotLeader || k == errcode.NoLeader || k == errcode.UnknownShard || k == errcode.NotReady
}

// isRejection reports whether an append error left the log unchanged and usable.
func isRejection(err error) bool {
	k := errcode.Of(err)
	return k == errcode.Overloaded || k == errcode.RecordListTooLarge || k == errcode.BatchTooLarge ||
		k == errcode.NotReady
}

// unknownOutcome returns the error for records that may have been written. It must not look like a rejection, so it
// does not wrap cause.
func unknownOutcome(cause error) error {
	if isNotLeader(cause) {
		return errcode.New(errcode.LeadershipLost, "projection: written, but the commit failed: "+cause.Error())
	}
	return ErrUnavailable
}
