package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
)

const testTokenLifetime = 10 * time.Minute

// addSession stores a session whose token source fails with *failure.
func addSession(t *testing.T, store *sessionStore, principal string, failure *error) (*session, error) {
	issued := 0
	s := &session{principal: principal, started: time.Now(), lastUsed: time.Now(), opts: &Options{Now: time.Now}}
	if tenant, _, ok := strings.Cut(principal, "/"); ok {
		s.tenant = tenant
	}
	s.opts.Verify = func(context.Context, string, string) (*auth.Identity, error) {
		return &auth.Identity{Expires: time.Now().Add(testTokenLifetime)}, nil
	}
	s.source = func(context.Context) (tokens, error) {
		issued++
		return tokens{api: fmt.Sprint(issued)}, *failure
	}
	s.ctx, s.end = context.WithCancel(t.Context())
	if err := s.renew(); err != nil {
		t.Fatal(err)
	}
	_, err := store.add(s)
	return s, err
}

func withStore(t *testing.T, test func(*testing.T, *sessionStore)) {
	synctest.Test(t, func(t *testing.T) {
		store := newSessionStore(newMetrics(nil))
		defer store.close()
		test(t, store)
	})
}

func TestSessionRenewsItsTokensAndSurvivesAnOutage(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		var failure error
		s, _ := addSession(t, store, "ann", &failure)
		outage, denial := unavailable("no majority"), &problem{http.StatusUnauthorized, "wrong secret"}
		for i, step := range []struct {
			after            time.Duration
			failure, wantErr error
			want             string
		}{
			{after: time.Minute, want: "1"},
			{after: 5 * time.Minute, want: "2"},
			{after: 6 * time.Minute, failure: outage, want: "2"},
			{after: time.Second, want: "2"},
			{after: 6 * time.Minute, failure: outage, wantErr: outage},
			{want: "5"},
			{after: 6 * time.Minute, failure: denial, wantErr: errSessionEnded},
			{wantErr: errSessionEnded},
		} {
			time.Sleep(step.after)
			failure = step.failure
			if got, err := s.validTokens(); got.api != step.want || !errors.Is(err, step.wantErr) {
				t.Fatalf("step %d: got token %q and error %v, want %q and %v", i, got.api, err, step.want, step.wantErr)
			}
		}
	})
}

func TestSessionsExpire(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		idle, _ := addSession(t, store, "ann", new(error))
		busy, _ := addSession(t, store, "ann", new(error))
		busy.trackRequest(+1)
		time.Sleep(sessionIdleTimeout + time.Minute)
		if idle.ctx.Err() == nil || busy.ctx.Err() != nil {
			t.Fatalf("after the idle timeout: idle session %v, busy session %v", idle.ctx.Err(), busy.ctx.Err())
		}
		time.Sleep(sessionLifetime)
		if synctest.Wait(); len(store.sessions) > 0 {
			t.Error("a session outlasted its lifetime")
		}
	})
}

func TestSessionsAreLimited(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		oldest, _ := addSession(t, store, "ann", new(error))
		time.Sleep(time.Second)
		for range maxSessionsPerPrincipal {
			_, _ = addSession(t, store, "ann", new(error))
		}
		if synctest.Wait(); oldest.ctx.Err() == nil || len(store.sessions) != maxSessionsPerPrincipal {
			t.Fatalf("one principal has %d sessions, and its oldest: %v", len(store.sessions), oldest.ctx.Err())
		}
	})
}

func TestOneTenantCannotKeepOthersFromSigningIn(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		colleague, _ := addSession(t, store, "flood/colleague", new(error))
		first, _ := addSession(t, store, "ops/admin", new(error))
		time.Sleep(time.Second)
		for i := range maxSessions {
			_, _ = addSession(t, store, fmt.Sprint("flood/", i/2), new(error))
		}
		if _, err := addSession(t, store, "ops/admin", new(error)); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); first.ctx.Err() != nil || colleague.ctx.Err() != nil || len(store.sessions) != maxSessions {
			t.Errorf("%d sessions; the operator's: %v, the colleague's: %v",
				len(store.sessions), first.ctx.Err(), colleague.ctx.Err())
		}
	})
}

func TestSessionEndsIfItsUserHasLostAllPermissions(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		var failure error
		s, _ := addSession(t, store, "ann", &failure)
		failure = &problem{http.StatusForbidden, "no permissions"}
		time.Sleep(testTokenLifetime / 2)
		if _, err := s.validTokens(); !errors.Is(err, errSessionEnded) || s.ctx.Err() == nil {
			t.Errorf("got error %v and session error %v, want an ended session", err, s.ctx.Err())
		}
	})
}

// openKafkaClient gives s a Kafka client, and returns a function that reports whether s still has it.
func openKafkaClient(t *testing.T, s *session) (isOpen func() bool) {
	t.Helper()
	kafka, err := kgo.NewClient(kgo.DisableClientMetrics()) // it connects only on first use
	testutil.Must(t, err)
	s.clients.kafkaMu.Lock()
	defer s.clients.kafkaMu.Unlock()
	s.clients.kafka = kafka
	return func() bool {
		s.clients.kafkaMu.Lock()
		defer s.clients.kafkaMu.Unlock()
		return s.clients.kafka != nil
	}
}

func TestSessionClosesItsClientsOnlyWhenIdle(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		s, _ := addSession(t, store, "ann", new(error))
		isOpen := openKafkaClient(t, s)
		s.trackRequest(+1)
		time.Sleep(2 * clientIdleTimeout)
		s.trackRequest(-1)
		if time.Sleep(clientIdleTimeout - time.Second); !isOpen() {
			t.Fatal("the client was closed during a request, or soon after it")
		}
		if time.Sleep(2 * sweepInterval); isOpen() || s.ctx.Err() != nil {
			t.Errorf("client open: %t, session error: %v; want a closed client in a live session", isOpen(), s.ctx.Err())
		}
	})
}

func TestCloseEndsSessionsAndWaitsForTheirClients(t *testing.T) {
	withStore(t, func(t *testing.T, store *sessionStore) {
		s, _ := addSession(t, store, "ann", new(error))
		isOpen, start := openKafkaClient(t, s), time.Now()
		store.close()
		testutil.ExpectElapsed(t, start, 0)
		if isOpen() || s.ctx.Err() == nil {
			t.Errorf("client open: %t, session error: %v; want a closed client and an ended session", isOpen(), s.ctx.Err())
		}
	})
}

func TestClosedConsoleRejectsSignIn(t *testing.T) {
	b := newFixture(t).newBrowser()
	b.console.Close()
	b.signIn().want(http.StatusServiceUnavailable, "shutting down")
	b.wantSignedOut()
}

func TestFurtherSignInEndsOnlyASessionOfTheSamePrincipal(t *testing.T) {
	principal := "user:bob"
	f := newFixture(t, func(f *fixture, o *Options) {
		o.Verify = func(context.Context, string, string) (*auth.Identity, error) {
			return &auth.Identity{Principal: principal, Expires: f.now().Add(testTokenLifetime)}, nil
		}
	})
	bob := f.newBrowser()
	bob.signIn("user", "bob")
	principal = "user:ann"
	oldest := f.newBrowser()
	oldest.signIn()
	f.ahead.Add(int64(time.Second))
	for range maxSessionsPerPrincipal {
		f.newBrowser().signIn()
	}
	oldest.wantSignedOut()
	bob.wantSignedIn("bob", "default")
}
