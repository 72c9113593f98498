package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestOrderCheckerFindsViolations(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	claim := func(s int64) orderedClaim { return orderedClaim{polled: at(s), until: at(s + 10)} }
	for want, then := range map[string]func(*orderChecker){
		"[]": func(c *orderChecker) {
			c.delivered("k", 1, claim(11), at(11))
			c.responding("k", 1, claim(11), true)
			c.delivered("k", 2, claim(12), at(12))
			c.delivered("k", 1, claim(2), at(13)) // a delayed response
		},
		"before job 1 was finished": func(c *orderChecker) {
			c.responding("k", 1, claim(1), false)
			c.delivered("k", 2, claim(2), at(2))
		},
		"before another claim": func(c *orderChecker) { c.delivered("k", 1, claim(2), at(2)) },
		"after job 2": func(c *orderChecker) {
			c.responding("k", 1, claim(1), true)
			c.delivered("k", 2, claim(2), at(2))
			c.delivered("k", 1, claim(20), at(20))
		},
	} {
		var c orderChecker
		c.delivered("k", c.publishing("k"), claim(1), at(1))
		if _, err := c.finished(); err == nil {
			t.Error("an unfinished job was not reported")
		}
		then(&c)
		if got := fmt.Sprint(c.Failures()); !strings.Contains(got, want) {
			t.Errorf("got %s, want %q", got, want)
		}
	}
}
