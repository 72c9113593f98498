package metadata

import "slices"

// ShelfTime lists the periods between a backup and its restore, for every restore in a cluster's past. They do not
// count toward the age of anything that retention deletes. They are in ascending order, and do not overlap. See
// controller/FORMAT.md.
type ShelfTime []ShelfPeriod

// ShelfPeriod is the time from the start of a backup to the end of its restore, in Unix milliseconds.
type ShelfPeriod struct{ FromMs, ToMs int64 }

// AgeMs returns the time from sinceMs to nowMs, without the shelf time.
func (s ShelfTime) AgeMs(sinceMs, nowMs int64) int64 {
	age := nowMs - sinceMs
	for _, p := range s {
		age -= max(p.ToMs-max(p.FromMs, sinceMs), 0)
	}
	return age
}

// ExtendMs converts a limit on AgeMs to the limit on the elapsed time that has the same effect at nowMs. A negative
// limit means none, and is returned unchanged.
//
// The result changes only once per period, when everything from before it has expired. A plan that was made under it
// therefore remains comparable.
func (s ShelfTime) ExtendMs(limitMs, nowMs int64) int64 {
	for _, p := range slices.Backward(s) {
		// A limit that reaches back beyond 1970 needs no extension, and could overflow.
		if limitMs < 0 || limitMs > nowMs {
			break
		}
		// Whatever was written after the restore must expire on time.
		if nowMs-limitMs > p.ToMs {
			break
		}
		limitMs += p.ToMs - p.FromMs
	}
	return limitMs
}

// ShelfTime returns the cluster's shelf time, which the caller must not modify. It is nil unless the cluster was
// restored from a backup.
func (m *Image) ShelfTime() ShelfTime { return m.shelfTime }

// SetShelfTime replaces the cluster's shelf time. It takes ownership of s.
func (b *Builder) SetShelfTime(s ShelfTime) { b.m.shelfTime = s }

// AddShelfPeriod records a restore.
func (b *Builder) AddShelfPeriod(p ShelfPeriod) {
	// The times come from the clocks of different machines. No time may count twice, and none may be negative.
	p.FromMs = max(p.FromMs, 0)
	for _, earlier := range b.m.shelfTime {
		p.FromMs = max(p.FromMs, earlier.ToMs)
	}
	if p.FromMs < p.ToMs {
		b.m.shelfTime = append(slices.Clip(b.m.shelfTime), p) // earlier images share the array
	}
}
