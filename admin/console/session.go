package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/felixlog/felix/auth"
)

const (
	sessionLifetime    = 12 * time.Hour
	sessionIdleTimeout = 2 * time.Hour
	clientIdleTimeout  = time.Minute // closes the Kafka and native connections of a session
	renewRetryDelay    = 30 * time.Second
	sweepInterval      = 30 * time.Second

	maxSessions             = 1024
	maxSessionsPerPrincipal = 16 // a further sign-in ends the principal's oldest session
)

var errSessionEnded = &problem{http.StatusUnauthorized, "Your session has ended. Sign in again."}

// tokens holds a token for each audience.
type tokens struct{ api, broker string }

// A tokenSource obtains new tokens. Its calls do not overlap.
type tokenSource func(ctx context.Context) (tokens, error)

// session is one sign-in.
type session struct {
	tenant, principal string
	name              string // for display
	started           time.Time
	opts              *Options
	source            tokenSource
	renewal           singleflight.Group
	ctx               context.Context //nolint:containedctx // done when the session ends
	end               context.CancelFunc
	clients           clients
	submissions       submissions

	mu       sync.Mutex
	tokens   tokens
	identity *auth.Identity // of tokens.api
	renewAt  time.Time
	requests int // in flight
	lastUsed time.Time
	flash    *flash
}

// current returns the session's identity with its latest permissions. It ends the session if that has been revoked.
func (s *session) current() (*auth.Identity, error) {
	s.mu.Lock()
	id := s.identity
	s.mu.Unlock()
	id, err := id.Current()
	if err != nil || s.ctx.Err() != nil || s.opts.Now().Sub(s.started) > sessionLifetime {
		s.end()
		return nil, errSessionEnded
	}
	return id, nil
}

// validTokens returns the session's tokens, and renews them after half of their lifetime.
func (s *session) validTokens() (tokens, error) {
	t, err, _ := s.renewal.Do("", func() (any, error) {
		id, err := s.current() // first, because a stored password could outlast a revocation
		if err != nil {
			return tokens{}, err
		}
		if !s.opts.Now().Before(s.renewAt) {
			switch err := s.renew(); {
			case statusOf(err) == http.StatusUnauthorized, statusOf(err) == http.StatusForbidden:
				s.end()
				return tokens{}, errSessionEnded
			case err != nil && !s.opts.Now().Before(id.Expires):
				return tokens{}, err
			case err != nil: // an outage of the controllers must not delay every request
				s.renewAt = s.opts.Now().Add(min(renewRetryDelay, id.Expires.Sub(s.opts.Now())))
			}
		}
		return s.tokens, nil
	})
	return t.(tokens), err
}

// renew obtains new tokens. It ignores the cancellation of the request, which could lose a refresh token.
func (s *session) renew() error {
	ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
	defer cancel()
	t, err := s.source(ctx)
	if err != nil {
		return err
	}
	id, err := s.opts.Verify(ctx, s.tenant, t.api)
	if err != nil {
		return errSessionEnded
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.opts.Now()
	s.tokens, s.identity, s.renewAt = t, id, now.Add(id.Expires.Sub(now)/2)
	return nil
}

func (s *session) brokerToken(context.Context) (string, error) {
	t, err := s.validTokens()
	return t.broker, err
}

// trackRequest records the start (+1) or end (-1) of a request.
func (s *session) trackRequest(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests, s.lastUsed = s.requests+delta, s.opts.Now()
}

func (s *session) idleTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.requests > 0 {
		return 0
	}
	return s.opts.Now().Sub(s.lastUsed)
}

// swapFlash stores the message for the next page and returns the previous one.
func (s *session) swapFlash(next *flash) *flash {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.flash
	s.flash = next
	return previous
}

// supervise closes idle connections until the session ends.
func (s *session) supervise() {
	defer s.clients.close(func() bool { return true })
	defer s.end()
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		}
		if _, err := s.current(); err != nil || s.idleTime() > sessionIdleTimeout {
			return
		}
		s.clients.close(func() bool { return s.idleTime() > clientIdleTimeout })
	}
}

// sessionStore holds the sessions, by the hash of their ID.
type sessionStore struct {
	metrics *metrics
	wg      sync.WaitGroup

	mu       sync.Mutex
	sessions map[[sha256.Size]byte]*session // nil after close
}

func newSessionStore(m *metrics) *sessionStore {
	return &sessionStore{metrics: m, sessions: map[[sha256.Size]byte]*session{}}
}

// add stores s until it ends, and returns its ID.
func (st *sessionStore) add(s *session) (string, error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.sessions == nil {
		return "", unavailable("This node is shutting down.")
	}
	if old := st.findEvictionLocked(s); old != nil {
		old.end()
	}
	id := rand.Text()
	key := sha256.Sum256([]byte(id))
	st.sessions[key] = s
	st.metrics.sessions.Inc()
	st.wg.Go(func() {
		s.supervise()
		st.mu.Lock()
		defer st.mu.Unlock()
		delete(st.sessions, key)
		st.metrics.sessions.Dec()
	})
	return id, nil
}

// findEvictionLocked returns the session that must end before s is added, or nil. A full store does not reject s,
// because one tenant could then lock out the operator. Instead, the tenant with the most sessions loses the oldest
// session of its principal with the most.
func (st *sessionStore) findEvictionLocked(s *session) *session {
	type holder struct{ tenant, principal string }
	var live []*session
	byTenant, byPrincipal := map[string]int{}, map[holder][]*session{}
	for _, o := range st.sessions {
		if h := (holder{o.tenant, o.principal}); o.ctx.Err() == nil {
			live, byPrincipal[h] = append(live, o), append(byPrincipal[h], o)
			byTenant[o.tenant]++
		}
	}
	if own := byPrincipal[holder{s.tenant, s.principal}]; len(own) >= maxSessionsPerPrincipal {
		live = own
	} else if len(live) < maxSessions {
		return nil
	}
	count := func(o *session) int { return len(byPrincipal[holder{o.tenant, o.principal}]) }
	return slices.MinFunc(live, func(a, b *session) int {
		return cmp.Or(byTenant[b.tenant]-byTenant[a.tenant], count(b)-count(a), a.started.Compare(b.started))
	})
}

func (st *sessionStore) find(id string) *session {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.sessions[sha256.Sum256([]byte(id))]
}

func (st *sessionStore) close() {
	st.mu.Lock()
	for _, s := range st.sessions {
		s.end()
	}
	st.sessions = nil
	st.mu.Unlock()
	st.wg.Wait()
}
