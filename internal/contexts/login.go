package contexts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/gofrs/flock"
)

// Login is the content of a login file, which "felixctl login" creates.
type Login struct {
	Issuer   string                `json:"issuer"`
	ClientID string                `json:"client_id"`
	Scopes   []string              `json:"scopes"`
	Tokens   map[string]LoginToken `json:"tokens"` // by audience
}

// LoginToken is an access token with the refresh token that replaces it.
type LoginToken struct {
	Access  string    `json:"access_token"`
	Refresh string    `json:"refresh_token"`
	RenewAt time.Time `json:"renew_at"`
	Expires time.Time `json:"expires"`
}

// NewLoginToken returns the tokens of a response to a request that was sent at requested.
func NewLoginToken(access, refresh string, requested time.Time, lifetime time.Duration) LoginToken {
	return LoginToken{access, refresh, requested.Add(lifetime * 2 / 3), requested.Add(lifetime)}
}

// ErrNoLogin means that a login file cannot be read.
var ErrNoLogin = errors.New("cannot read the login")

// ReadLogin reads a login file. Its errors match ErrNoLogin.
func ReadLogin(path string) (l Login, err error) {
	text, err := ReadLimited(path, MaxFileBytes)
	if err == nil {
		err = json.Unmarshal(text, &l)
	}
	if err == nil && l.Tokens == nil {
		err = errors.New("it has no tokens")
	}
	if err != nil {
		return l, fmt.Errorf("%w (%w): run felixctl login", ErrNoLogin, err)
	}
	return l, nil
}

// Save replaces a login file.
func (l *Login) Save(ctx context.Context, path string) error {
	return withLoginLock(ctx, path, func() error { return l.writeLocked(path) })
}

func (l *Login) writeLocked(path string) error {
	text, err := json.Marshal(l)
	if err == nil {
		err = os.WriteFile(path+".tmp", text, 0o600)
	}
	if err != nil {
		return err
	}
	return os.Rename(path+".tmp", path)
}

// withLoginLock excludes other processes, because spending a refresh token twice ends the login.
func withLoginLock(ctx context.Context, path string, f func() error) error {
	lock := flock.New(path + ".lock")
	if _, err := lock.TryLockContext(ctx, 20*time.Millisecond); err != nil {
		return err
	}
	return errors.Join(f(), lock.Unlock())
}

// LoginTokens is a token source that keeps the tokens of one audience in a login file fresh. It is safe for concurrent
// use, also by several processes.
type LoginTokens struct {
	Path, Audience string
	// Refresh spends a refresh token. Its context is never canceled, so it needs its own timeout.
	Refresh func(ctx context.Context, refreshToken string) (LoginToken, error)
	// IsTemporary reports whether the old token may stay in use after an error of Refresh.
	IsTemporary func(error) bool

	rejected atomic.Value // the last token that a server rejected
}

// Invalidate makes the next call of Token replace token.
func (s *LoginTokens) Invalidate(token string) { s.rejected.Store(token) }

// Token returns a valid access token.
func (s *LoginTokens) Token(ctx context.Context) (token string, err error) {
	err = withLoginLock(ctx, s.Path, func() error {
		l, err := ReadLogin(s.Path)
		old := l.Tokens[s.Audience]
		usable := time.Now().Before(old.Expires) && s.rejected.Load() != old.Access
		if token = old.Access; err != nil || usable && time.Now().Before(old.RenewAt) {
			return err
		}
		// An interrupt must not lose the only copy of the next refresh token.
		next, err := s.Refresh(context.WithoutCancel(ctx), old.Refresh)
		if err != nil {
			if usable && s.IsTemporary(err) {
				return nil
			}
			return err
		}
		token, l.Tokens[s.Audience] = next.Access, next
		return l.writeLocked(s.Path)
	})
	return token, err
}
