package kafkaproto

import (
	"net/netip"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

func TestUserIsChargedUnderItsWholeName(t *testing.T) {
	for _, name := range []string{"shop", "user:shop", "user:user:shop"} {
		id := Identity{Source: &auth.Identity{
			Tenant: "t", Principal: metadata.UserPrefix + name, Grants: auth.NewGrants("t", nil),
		}}
		if id.resolve(netip.Addr{}); id.Caller.Owner().User != name {
			t.Errorf("%s is charged as %s", name, id.Caller.Owner().User)
		}
	}
}
