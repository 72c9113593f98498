package schedule

import "time"

// SetZone gives a zone a constant offset from UTC, as an update of its rules would.
func SetZone(name string, offset time.Duration) {
	zones.mu.Lock()
	defer zones.mu.Unlock()
	zones.byName[name] = time.FixedZone(name, int(offset.Seconds()))
}
