package cluster

import (
	"testing"
	"time"
)

func TestCleanupCheckerAllowsOnlyDeletionsByThePolicy(t *testing.T) {
	const sent, horizon = 2 * cleanupKeys, 5 // record n has the timestamp n
	for name, tt := range map[string]struct {
		compacted bool
		from, to  int64 // these sequences are missing
		offset    int64 // offset is added to the offsets after them
		want      string
	}{
		"expired":           {to: horizon},
		"not yet expired":   {to: horizon + 1, want: "sequence 5 from"},
		"offset gap":        {from: 7, to: 7, offset: 1, want: "sequence 7 is at offset 8"},
		"replaced":          {compacted: true, from: 1, to: cleanupKeys},
		"unique key":        {compacted: true, to: 1, want: "sequence 0 from"},
		"latest of its key": {compacted: true, from: cleanupKeys + 1, to: cleanupKeys + 2, want: "sequence 21 from"},
	} {
		t.Run(name, func(t *testing.T) {
			c := cleanupChecker{compacted: tt.compacted}
			var scan []scannedRecord
			for n := range int64(sent) {
				c.send(0, time.Unix(n, 0))
				if n < tt.from {
					scan = append(scan, scannedRecord{n, n})
				} else if n >= tt.to {
					scan = append(scan, scannedRecord{n + tt.offset, n})
				}
			}
			c.verify(0, scan, time.Unix(horizon, 0))
			expect(t, c.Failures(), tt.want)
		})
	}
}
