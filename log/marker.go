package log

import "github.com/felixlog/felix/log/journal"

// Marker states that a log with a given end is current as of a leader epoch in which it has no record.
type Marker = journal.Marker

// Marker returns the last marker that was set since the log was created or reset, or the zero Marker.
func (l *Log) Marker() Marker { return l.shared.Journal.Get(l.shard).Marker }

// SetMarker replaces the marker. It needs no space in the log, so it works while a full disk rejects records. The
// marker survives a process crash, and also a power failure if sync is true. Calls must not overlap each other, Reset
// or Drop.
func (l *Log) SetMarker(m Marker, sync bool) error {
	// Sync the records first. A power failure could otherwise cut the log back to the previous marker after that marker
	// has been replaced, and neither would apply.
	//
	// Sync would not do: it skips the rollback of a failed write, whose batches could then return and move the log's end.
	if sync {
		if err := l.forceSync(); err != nil {
			return err
		}
	}
	return l.shared.Journal.SetMarker(l.shard, m, sync)
}
