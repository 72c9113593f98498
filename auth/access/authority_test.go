package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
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

// newCredentials has a function for each way to authenticate. It creates a credential, and returns its verification.
var newCredentials = map[string]func(f *fixture) (verify func(context.Context) error){
	"password": func(f *fixture) func(context.Context) error {
		f.setPassword("new", "secret", clientFactors)
		return func(ctx context.Context) error {
			_, err := f.VerifyPassword(ctx, Attempt{Tenant: "t", User: "new"}, "secret")
			return err
		}
	},
	"SCRAM": func(f *fixture) func(context.Context) error {
		f.setPassword("new", "secret", KeyFactors(f.image, "t", "new", metadata.ScramSHA256))
		return f.provingNewUser
	},
	"forwarded key": func(f *fixture) func(context.Context) error {
		f.setPassword("new", "secret", clientFactors)
		_, key, err := f.VerifyPasswordKey(f.t.Context(), Attempt{Tenant: "t", User: "new"}, "secret")
		f.check(err)
		return func(ctx context.Context) error {
			forwarded := &Forwarded{Authenticator: f.authenticator()}
			_, err := forwarded.Identify(ctx, "t", metadata.ClientCredential{User: "new", ClientKey: key})
			return err
		}
	},
	"token of a new user": func(f *fixture) func(context.Context) error {
		f.setPassword("new", "secret", clientFactors)
		credential := f.image.User("t", "new").Credentials[0].ID
		return f.verifying("t", f.mint(auth.Claims{Principal: "user:new", Origin: &auth.Origin{Credential: credential}}))
	},
	"token of a new signing key": func(f *fixture) func(context.Context) error {
		key := NewSigningKey()
		f.apply(metadata.PutSigningKey{Tenant: "t", Key: key})
		f.apply(metadata.ActivateSigningKey{Tenant: "t", ID: key.ID})
		return f.verifying("t", f.mint(auth.Claims{Principal: "app"}))
	},
	"token of a new tenant": func(f *fixture) func(context.Context) error {
		f.apply(metadata.CreateTenant{Name: "new"})
		return f.verifying("new", f.mint(auth.Claims{Tenant: "new", Principal: "app"}))
	},
	"certificate of a new tenant": func(f *fixture) func(context.Context) error {
		f.apply(metadata.CreateTenant{Name: "new"})
		chain := []*x509.Certificate{{Subject: pkix.Name{CommonName: "new/app"}}}
		return func(ctx context.Context) error {
			r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
			r.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
			_, _, err := NewHTTPAuthenticator(f.authenticator(), HTTPListener{Certificates: true}).Authenticate(r, office)
			return err
		}
	},
}

func (f *fixture) verifying(tenant, token string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := f.authenticator().VerifyToken(ctx, tenant, token)
		return err
	}
}

// provingNewUser runs a SCRAM exchange for the user "new" with the password "secret".
func (f *fixture) provingNewUser(ctx context.Context) error {
	proves := f.provesPassword("secret", KeyFactors(f.image, "t", "new", metadata.ScramSHA256))
	_, err := f.VerifyProof(ctx, Attempt{Tenant: "t", User: "new"}, metadata.ScramSHA256, proves)
	return err
}

func TestNewCredentialIsRetriedUntilANodeHasCaughtUp(t *testing.T) {
	for name, create := range newCredentials {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newEmptyFixture(t)
				f.check(EnsureSigningKey(t.Context(), f, "t"))
				var verify func(context.Context) error
				f.elsewhere(func() { verify = create(f) })
				f.partitioned = true
				for range 2 { // the second attempt may be cached
					if err := verify(t.Context()); !errors.Is(err, ErrUnconfirmed) {
						t.Errorf("on a node that is cut off: %+v", err)
					}
				}
				f.partitioned = false
				f.check(verify(t.Context()))
			})
		})
	}
}

func TestTokenOfANewIssuerIsRetriedOnANodeThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newEmptyFixture(t)
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"iss": "https://new"}).SignedString([]byte("k"))
		f.check(err)
		verify := f.verifying("t", token)
		if err := verify(t.Context()); auth.ReasonOf(err) != auth.ReasonIssuer {
			t.Errorf("with a controller: %+v", err)
		}
		f.partitioned = true
		if err := verify(t.Context()); !errors.Is(err, ErrUnconfirmed) {
			t.Errorf("without one: %+v", err)
		}
	})
}

func TestSCRAMClientThatGotAnOutdatedSaltRetries(t *testing.T) {
	f := newEmptyFixture(t)
	f.elsewhere(func() { f.setPassword("new", "secret", clientFactors) })
	if err := f.provingNewUser(t.Context()); !errors.Is(err, ErrUnconfirmed) {
		t.Errorf("got %v", err)
	}
	f.check(f.provingNewUser(t.Context()))
}

func TestExpiredTokenOrLoginIsRejectedOnANodeThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newEmptyFixture(t)
		f.partitioned = true
		for _, claims := range []auth.Claims{
			{Principal: "app", Issued: time.Now().Add(-2 * time.Hour)},
			{Principal: "app", Origin: &auth.Origin{LoginExpires: time.Now().Unix()}},
		} {
			if err := f.verifying("t", f.mint(claims))(t.Context()); auth.ReasonOf(err) != auth.ReasonExpired {
				t.Errorf("got %+v", err)
			}
		}
	})
}

func TestMetadataThatArrivesDuringAFailedSyncIsUsed(t *testing.T) {
	// A throttled second check must not hide that the first was a guess.
	for second, want := range map[error]error{nil: nil, ErrThrottled: ErrUnconfirmed, ErrBadCredentials: ErrUnconfirmed} {
		synctest.Test(t, func(t *testing.T) {
			f := newEmptyFixture(t)
			first := f.image
			f.partitioned = true
			err := f.withLatest(t.Context(), func(m *metadata.Image) error {
				if m != first {
					return second
				}
				f.addRules("user:new", mayPublish)
				return ErrBadCredentials
			})
			if !errors.Is(err, want) {
				t.Errorf("after %v: got %v, want %v", second, err, want)
			}
		})
	}
}

func TestNewGuessesCountOnANodeThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newEmptyFixture(t)
		f.setPassword("shop", "secret", clientFactors)
		f.partitioned = true
		for _, at := range []Attempt{{"t", "shop", office}, {"t", "nobody", office}, {"none", "shop", office}} {
			bucket, _, _ := f.guesses.bucketsOf(at)
			for _, counts := range []bool{true, false} {
				before := *bucket
				_, err := f.VerifyPassword(t.Context(), at, "wrong")
				if !errors.Is(err, ErrUnconfirmed) || (*bucket > before) != counts {
					t.Errorf("%+v: got %v, want it counted: %t", at, err, counts)
				}
			}
		}
	})
}
