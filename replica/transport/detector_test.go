package transport

import (
	"testing"
	"time"
)

func TestDetector(t *testing.T) {
	const interval = 100 * time.Millisecond
	// Events: . is a punctual tick, ~ a late tick, _ a tick after a pause, p a pong,
	// r a refused dial, w a new incarnation.
	tests := []struct {
		name, events string
		suspected    bool
	}{
		{"below the timeout", "p.......", false},
		{"at the timeout", "p........", true},
		{"refused dial", "pr", true},
		{"pong clears suspicion", "p........p", false},
		{"restart clears suspicion", "prw", false},
		{"new peer has time to connect", "....................", false},
		{"new peer never responds", "........................................", true},
		{"overload stretches the timeout", "p~~~~~~~", false},
		{"overload does not hide a failure", "p~~~~~~~~", true},
		{"pause restarts the timeout", "p......._.......", false},
		{"pause keeps earlier suspicion", "pr_", true},
	}
	delays := map[rune]time.Duration{'.': interval, '~': 5 * interval, '_': time.Minute}
	for _, tc := range tests {
		d, now := newDetector(interval, 750*time.Millisecond), time.Unix(1, 0)
		d.tick(now)
		for _, event := range "w" + tc.events {
			switch event {
			case 'w':
				d.watch(2)
			case 'p':
				d.onPong(2)
			case 'r':
				d.onRefused(2)
			default:
				now = now.Add(delays[event])
				d.tick(now)
			}
		}
		if got := len(d.suspects()) == 1; got != tc.suspected {
			t.Errorf("%s: suspected = %t", tc.name, got)
		}
	}
}
