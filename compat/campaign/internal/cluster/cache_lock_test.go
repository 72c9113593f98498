package cluster

import (
	"testing"

	"github.com/felixlog/felix/client"
)

func TestLockCheckerDetectsAnomalies(t *testing.T) {
	for name, tt := range map[string]struct {
		token         int64 // of the second holder; the first has 5
		first, second error // why each holder has ended
		want          string
	}{
		"successor":      {6, client.ErrLockLost, nil, ""},
		"delayed holder": {4, nil, client.ErrLockLost, ""},
		"repeated token": {5, client.ErrLockLost, nil, "does not exceed"},
		"two holders":    {6, nil, nil, "overlap"},
	} {
		t.Run(name, func(t *testing.T) {
			var c lockChecker
			var first error
			c.acquire(5, func() error { return first })
			first = tt.first
			c.acquire(tt.token, func() error { return tt.second })
			expect(t, c.check(), tt.want)
		})
	}
}
