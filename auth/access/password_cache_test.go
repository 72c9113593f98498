package access

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

var adminAttempt = Attempt{Tenant: "t", User: "admin"}

func (f *fixture) setSecret(secret string) {
	f.ensureAdmin(Admin{Tenant: "t", Name: "admin", Secret: secret, Reset: true}, true)
}

func (f *fixture) expect(secret string, want error) {
	f.t.Helper()
	if _, err := f.VerifyPassword(f.t.Context(), adminAttempt, secret); !errors.Is(err, want) {
		f.t.Errorf("got %v, want %v", err, want)
	}
}

// useUpAllowance makes the limiter reject the administrator's next attempts.
func (f *fixture) useUpAllowance() { f.useUpAllowanceOf(adminAttempt) }

func (f *fixture) useUpAllowanceOf(at Attempt) {
	user, address, _ := f.guesses.bucketsOf(at)
	for range 100 {
		f.guesses.reserve(user, address)
	}
}

func TestOnlyAVerifiedGeneratedSecretBypassesTheLimit(t *testing.T) {
	for secret, want := range map[string]error{NewSecret(): nil, NewSecret() + "A": ErrThrottled, "chosen": ErrThrottled} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.setSecret(secret)
			f.expect(secret, nil)
			f.useUpAllowance()
			f.expect(secret, want)
			f.expect(NewSecret(), ErrThrottled)

			f.apply(metadata.DeleteUser{Tenant: "t", Name: "admin"})
			f.expect(secret, ErrThrottled)
			time.Sleep(time.Minute)
			f.expect(secret, ErrBadCredentials)
		})
	}
}

func TestAbandonedAttemptDoesNotShowWhetherThePasswordIsRight(t *testing.T) {
	f := newFixture(t)
	f.expect("secret", nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 50 {
		for _, guess := range []string{"secret", "wrong"} {
			if _, err := f.VerifyPassword(ctx, adminAttempt, guess); !errors.Is(err, ErrThrottled) {
				t.Fatalf("%s: got %v", guess, err)
			}
		}
	}
}

func TestRepeatedWrongPasswordIsFreeUntilTheCredentialsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := newFixture(t), time.Now()
		for range 200 {
			f.expect("next", ErrBadCredentials)
		}
		f.expect("secret", nil)
		f.setSecret("next")
		f.expect("next", nil)
		f.expect("secret", ErrBadCredentials)
		f.useUpAllowance()
		f.expect("secret", ErrBadCredentials)
		if delay := time.Since(start); delay > 0 {
			t.Errorf("the attempts were delayed by %v", delay)
		}
	})
}

func TestSecretInPlaceOfAUserNameIsNotLogged(t *testing.T) {
	f := newFixture(t)
	a := NewHTTPAuthenticator(f.authenticator(), HTTPListener{})
	for user, password := range map[string]string{"chosen/password": "", NewSecret(): "admin"} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody)
		r.SetBasicAuth(user, password)
		id, _, err := a.Authenticate(r, netip.Addr{})
		core, logs := observer.New(zap.InfoLevel)
		audit.New(zap.New(core), prometheus.NewRegistry(), time.Now).
			AuthenticationFailed(audit.Actor{Tenant: id.Tenant, Principal: id.Principal}, err.Error())
		if got := logs.All()[0].ContextMap(); got["principal"] != "user:[redacted]" || got["tenant"] != "t" {
			t.Errorf("got %v", got)
		}
	}
}

func TestConcurrentRepeatsOfAWrongPasswordAreRejectedAndCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, start := newEmptyFixture(t).authenticator(), time.Now()
		guess := func(password string) {
			c, err := v.verifyStatic(t.Context(), office, "t", password)
			expectOutcome(t, password, c.Source, err, badCredentials)
		}
		for i := range 10 { // each further guess waits one second longer
			guess(strconv.Itoa(i))
		}
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() { guess("repeated") })
		}
		wg.Wait()
		guess("another")
		testutil.ExpectElapsed(t, start, 2*time.Second)
	})
}

func TestWrongPasswordIsRememberedOnlyForItsAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		_, err := f.VerifyPassword(t.Context(), Attempt{Tenant: "t", User: "admin", From: office}, "wrong")
		expectOutcome(t, "first attempt", nil, err, badCredentials)
		f.useUpAllowance()
		f.expect("wrong", ErrThrottled)
	})
}

func TestPasswordCacheHasALimitedSize(t *testing.T) {
	c := newPasswordCache()
	var last passwordHash
	for i := range maxCachedPasswords + 10 {
		last = c.hash("user", adminAttempt, strconv.Itoa(i))
		c.putKey(last, "key")
		c.putWrong(wrongPassword{hash: last}, nil)
	}
	if len(c.keys) != maxCachedPasswords || len(c.wrong) != maxCachedPasswords {
		t.Errorf("got %d keys and %d wrong passwords, want %d of each", len(c.keys), len(c.wrong), maxCachedPasswords)
	}
	if c.key(last) != "key" || !c.isWrong(wrongPassword{hash: last}, nil) {
		t.Error("the newest entry was evicted")
	}
}
