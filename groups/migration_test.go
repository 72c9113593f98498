package groups

import (
	"testing"
	"testing/synctest"
)

func TestUpgradeMakesPendingJoinsRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		join := func() <-chan *JoinResult {
			ch := make(chan *JoinResult, 1)
			h.c.Join(&JoinRequest{
				Key: testKey, SessionTimeout: h.session, RebalanceTimeout: h.session, ProtocolType: consumerType,
				// A subscription of version 0 to the topic "a".
				Protocols: []Protocol{{Name: "range", Metadata: []byte{0, 0, 0, 0, 0, 1, 0, 1, 'a', 0, 0, 0, 0}}},
			}, func(r *JoinResult) { ch <- r })
			return ch
		}
		wantErr(t, receive(t, join()).Err, nil)
		pending := join() // waits for the first member to join again
		wantNoResult(t, pending)
		wantErr(t, h.heartbeat(&testConsumer{id: "new"}), nil)
		wantErr(t, receive(t, pending).Err, ErrRebalanceInProgress)
	})
}
