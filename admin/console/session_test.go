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

	"github.com/felixlog/felix/auth"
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
