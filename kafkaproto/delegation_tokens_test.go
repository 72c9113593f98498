package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDelegationTokensAreDisabled(t *testing.T) {
	codes := func(c *client) string {
		create, renew := kmsg.NewPtrCreateDelegationTokenRequest(), kmsg.NewPtrRenewDelegationTokenRequest()
		expire, describe := kmsg.NewPtrExpireDelegationTokenRequest(), kmsg.NewPtrDescribeDelegationTokenRequest()
		create.Version, renew.Version, expire.Version, describe.Version = 3, 2, 2, 3
		return fmt.Sprint(c.roundTrip(create).(*kmsg.CreateDelegationTokenResponse).ErrorCode,
			c.roundTrip(renew).(*kmsg.RenewDelegationTokenResponse).ErrorCode,
			c.roundTrip(expire).(*kmsg.ExpireDelegationTokenResponse).ErrorCode, c.roundTrip(describe).(*kmsg.DescribeDelegationTokenResponse).ErrorCode)
	}
	if got := codes(newHarness(t, nil).dial()); got != "64 64 64 64" {
		t.Errorf("without SASL: %s", got)
	}
	c := newHarness(t, func(o *Options) { o.Verifier = acceptAllVerifier{} }).dial()
	c.authenticateAs(testTenant)
	if got := codes(c); got != "61 61 61 61" {
		t.Errorf("with SASL: %s", got)
	}
}
