package cluster

import (
	"io"
	"testing"
	"time"
)

func TestQueueCheckerDetectsRedeliveryAfterAck(t *testing.T) {
	var c queueChecker
	c.acked(7, time.Unix(1, 0), io.EOF)
	c.acked(7, time.Unix(3, 0), nil)
	c.delivered(7, 2, time.Unix(2, 0))
	expect(t, c.Failures(), "")
	c.delivered(7, 3, time.Unix(4, 0))
	expect(t, c.Failures(), "after a confirmed ack")
}

func TestQueueCheckerCountsAttempts(t *testing.T) {
	var c queueChecker
	for range maxRepeats {
		c.delivered(7, 1, time.Time{})
	}
	expect(t, c.Failures(), "")
	c.delivered(7, 1, time.Time{})
	expect(t, c.Failures(), "job 7 exceeded")
	c.delivered(8, maxAttempts+1, time.Time{})
	expect(t, c.Failures(), "job 8 exceeded")
}

func TestQueueCheckerDetectsLostJobs(t *testing.T) {
	var c queueChecker
	c.published(7)
	c.acked(8, time.Unix(1, 0), nil)
	_, err := c.finished(nil)
	expect(t, err, "job 7 is neither")
	_, err = c.finished([]int64{7})
	expect(t, err, "")
}
