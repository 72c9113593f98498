package agent

import "time"

// Pacer spreads sends evenly over time. It is not safe for concurrent use.
type Pacer struct {
	interval time.Duration // 0: no pacing
	start    time.Time
	sent     int64
	timer    *time.Timer
}

// NewPacer returns a Pacer that allows rate sends per second, starting now. A rate of 0 means unlimited.
func NewPacer(rate int) *Pacer {
	p := &Pacer{start: time.Now(), timer: time.NewTimer(0)}
	if rate > 0 {
		p.interval = time.Second / time.Duration(rate)
	}
	return p
}

// Due reports whether it is time for the next send.
func (p *Pacer) Due() bool {
	return time.Since(p.start) >= time.Duration(p.sent)*p.interval
}

// Count records a send. If the sender lags by more than 100 ms, the schedule shifts to avoid a catch-up burst.
func (p *Pacer) Count() {
	p.sent++
	if late := time.Since(p.start) - time.Duration(p.sent)*p.interval; late > 100*time.Millisecond {
		p.start = p.start.Add(late)
	}
}

// Sent returns the number of calls to Count.
func (p *Pacer) Sent() int64 { return p.sent }

// Wait returns a channel that fires when the next send is due. If canSend is false it returns a nil channel.
func (p *Pacer) Wait(canSend bool) <-chan time.Time {
	if !canSend {
		return nil
	}
	p.timer.Reset(time.Until(p.start.Add(time.Duration(p.sent) * p.interval)))
	return p.timer.C
}
