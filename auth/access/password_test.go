package access

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestPasswordFromKafkaToolsIsHashedWithItsOwnSaltAndIterations(t *testing.T) {
	f, want := newEmptyFixture(t), scram.KeyFactors{Salt: "salt", Iters: metadata.MinIterations + 1}
	f.setPassword("admin", "chosen", want)
	f.expect("chosen", nil)
	if got := f.authenticator().KeyFactors("admin", metadata.ScramSHA256); got != want {
		t.Errorf("a SCRAM exchange announces %+v, want %+v", got, want)
	}
}

// provesPassword stands for a SCRAM client that has hashed a password with the announced factors.
func (f *fixture) provesPassword(password string, factors scram.KeyFactors) func(metadata.Credential) bool {
	own, err := hashSecret(metadata.ScramSHA256, factors, password, time.Now())
	f.check(err)
	return func(c metadata.Credential) bool { return bytes.Equal(c.StoredKey, own.StoredKey) }
}

func TestSCRAMAcceptsOnlyASecretOfTheUser(t *testing.T) {
	f := newFixture(t)
	f.changeAdmin("rotate", "next")
	f.setPassword("shop", "own", clientFactors)
	v := f.authenticator()
	for _, tt := range []struct{ user, password, want string }{
		{"admin", "secret", "t/user:admin"},
		{"admin", "next", "t/user:admin"},
		{"admin", "own", badCredentials},
		{"t/shop", "own", "t/user:shop"},
		{"shop", "secret", badCredentials},
		{"other/admin", "secret", badCredentials},
		{"nobody", "", badCredentials},
	} {
		proves := f.provesPassword(tt.password, v.KeyFactors(tt.user, metadata.ScramSHA256))
		c, err := v.VerifyProof(t.Context(), office, tt.user, metadata.ScramSHA256, proves)
		expectOutcome(t, tt.user+" with "+tt.password, c.Source, err, tt.want)
		if err == nil && metadata.UserPrefix+c.Credential.User != c.Source.Principal {
			t.Errorf("%s would be forwarded as %q", tt.user, c.Credential.User)
		}
	}
}

func TestSCRAMSessionEndsWithTheSecretThatItProved(t *testing.T) {
	for secret, want := range map[string]error{"secret": auth.ErrRevoked, "next": nil} {
		f := newFixture(t)
		f.changeAdmin("rotate", "next")
		proves := f.provesPassword(secret, KeyFactors(f.image, "t", "admin", metadata.ScramSHA256))
		id, err := f.VerifyProof(t.Context(), adminAttempt, metadata.ScramSHA256, proves)
		f.check(err)
		f.changeAdmin("finish", "")
		if _, err := id.Current(); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", secret, err, want)
		}
	}
}

func TestWrongSCRAMProofTakesTheSameWorkForEveryUser(t *testing.T) {
	f := newFixture(t)
	f.changeAdmin("rotate", "next")
	f.setPassword("shop", "own", clientFactors)
	for _, user := range []string{"admin", "shop", "nobody"} { // with two secrets, one and none
		checks := 0
		_, err := f.VerifyProof(t.Context(), Attempt{Tenant: "t", User: user}, metadata.ScramSHA256,
			func(metadata.Credential) bool { checks++; return false })
		if !errors.Is(err, ErrBadCredentials) || checks != 2 {
			t.Errorf("%s: got %v after %d checks, want ErrBadCredentials after 2", user, err, checks)
		}
	}
}

func TestSCRAMGuessesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.useUpAllowance()
		_, err := f.VerifyProof(t.Context(), adminAttempt, metadata.ScramSHA256,
			func(metadata.Credential) bool { return true })
		if !errors.Is(err, ErrThrottled) {
			t.Errorf("got %v, want ErrThrottled", err)
		}
	})
}

func TestOnlyAWrongPasswordWaitsForUnreachableControllers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, start := newFixture(t), time.Now()
		f.partitioned = true
		f.expect("secret", nil)
		testutil.ExpectElapsed(t, start, 0)
		f.expect("wrong", ErrUnconfirmed)
		testutil.ExpectElapsed(t, start, 2*time.Second)
	})
}
