package stall

import "time"

// Policy requires a transfer to move MinBytes within every Window.
type Policy struct {
	Window   time.Duration
	MinBytes int64 // must be positive
}

// PollInterval returns how often the caller should call [Detector.Stalled].
func (p Policy) PollInterval() time.Duration { return p.Window / 4 }

// Detector tracks the progress of one transfer. The zero value starts its first window at the first call to Stalled.
// It is not safe for concurrent use.
type Detector struct {
	windowStart  time.Time
	bytesAtStart int64
}

// Reset discards the current window. Call it when the transfer is waiting for the server instead of the client.
func (d *Detector) Reset() { *d = Detector{} }

// Stalled reports whether the transfer violates p. totalBytes is the number of bytes transferred so far.
func (d *Detector) Stalled(p Policy, now time.Time, totalBytes int64) bool {
	if d.windowStart.IsZero() || totalBytes-d.bytesAtStart >= p.MinBytes {
		d.windowStart, d.bytesAtStart = now, totalBytes
	}
	return now.Sub(d.windowStart) >= p.Window
}
