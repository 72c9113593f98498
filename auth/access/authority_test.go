package access

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
)

func TestTokenOfAUserThatWasJustCreatedElsewhereIsAccepted(t *testing.T) {
	f := newEmptyFixture(t)
	f.check(EnsureSigningKey(t.Context(), f, "t"))
	var token string
	f.elsewhere(func() {
		f.setPassword("admin", "secret", clientFactors)
		token = f.mint(auth.Claims{Principal: "user:admin", Origin: f.login("secret").Origin})
	})
	id, err := f.authenticator().Tokens.Verify(t.Context(), "t", token)
	expectOutcome(t, "on a node that lags", id, err, "t/user:admin")
}

func TestValidTokenDoesNotWaitForUnreachableControllers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := newEmptyFixture(t), time.Now()
		f.partitioned = true
		f.tokenSession(auth.Claims{Principal: "app"})
		testutil.ExpectElapsed(t, start, 0)
	})
}

func TestIdentifyRequiresTheTenantAndTheOrigin(t *testing.T) {
	f := newFixture(t)
	for _, tt := range []struct {
		name, tenant string
		origin       auth.Origin
		want         string
	}{
		{"credential", "t", auth.Origin{Credential: f.image.User("t", "admin").Credentials[0].ID}, "t/user:admin"},
		{"unknown credential", "t", auth.Origin{Credential: "deleted"}, badCredentials},
		{"no origin", "t", auth.Origin{}, "t/user:admin"},
		{"unknown tenant", "missing", auth.Origin{}, badCredentials},
	} {
		id, err := f.Identify(tt.tenant, "user:admin", tt.origin)
		expectOutcome(t, tt.name, id, err, tt.want)
	}
}
