package cli

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/gofrs/flock"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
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

// ReadLogin reads a login file.
func ReadLogin(path string) (l Login, err error) {
	text, err := ReadLimited(path, maxContextFileBytes)
	if err == nil {
		err = json.Unmarshal(text, &l)
	}
	if err != nil {
		return l, UsageErrorf("cannot read the login (%w): run felixctl login", err)
	}
	return l, nil
}

// write replaces the login file. The caller holds its lock.
func (l *Login) write(path string) error {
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

// requestToken calls the exchange or refresh route.
func (c *ControlClient) requestToken(ctx context.Context, route string, req any) (LoginToken, error) {
	defer c.Close()
	var t apitypes.Token
	now := time.Now()
	c.Tenant = c.App.Tenant
	err := c.Do(ctx, http.MethodPost, c.TenantPath("token", route), req, &t)
	lifetime := time.Duration(t.ExpiresIn) * time.Second
	return LoginToken{t.Token, t.RefreshToken, now.Add(lifetime * 2 / 3), now.Add(lifetime)}, err
}

// SaveLogin exchanges an identity provider's token for tokens of both audiences, and writes l with them to path.
func (a *App) SaveLogin(ctx context.Context, l *Login, idToken, path string) error {
	api, err := a.newAnonymousClient()
	if err != nil {
		return err
	}
	api.tokens, l.Tokens = client.StaticToken(idToken), map[string]LoginToken{}
	for _, audience := range []string{auth.AudienceBroker, auth.AudienceControlPlane} {
		l.Tokens[audience], err = api.requestToken(ctx, "exchange", apitypes.TokenRequest{Audience: &audience})
		if e, ok := errors.AsType[*APIError](err); ok && e.Status == http.StatusUnauthorized {
			return RejectedErrorf("the server rejected the provider's token: check that the client ID is an audience in " +
				"felixctl issuer ls and that the token has the audience claim shown there, or see the server's audit log")
		} else if err != nil {
			return err
		}
	}
	return withLoginLock(ctx, path, func() error { return l.write(path) })
}

// UsesLogin reports whether broker tokens come from the login file.
func (a *App) UsesLogin() bool {
	return a.LoginFile != "" && a.Token == "" && a.TokenFile == "" && a.User == ""
}

// RenewLogin replaces the login's broker token, and returns the new one. Call it when a server has rejected the
// token: either its signing key was retired, or the error explains that the login has ended.
func (a *App) RenewLogin(ctx context.Context) (string, error) {
	tokens := &loginTokens{app: a, audience: auth.AudienceBroker}
	rejected, err := tokens.Token(ctx)
	if err != nil {
		return "", err
	}
	tokens.Invalidate(rejected)
	return tokens.Token(ctx)
}

// loginTokens is a client.TokenSource that keeps the tokens in a login file fresh.
type loginTokens struct {
	app      *App
	audience string
	rejected atomic.Value // the last token that a server rejected
}

// Invalidate makes the next call of Token replace token.
func (s *loginTokens) Invalidate(token string) { s.rejected.Store(token) }

// Token implements client.TokenSource.
func (s *loginTokens) Token(ctx context.Context) (token string, err error) {
	path := s.app.LoginFile
	err = withLoginLock(ctx, path, func() error {
		l, err := ReadLogin(path)
		old := l.Tokens[s.audience]
		usable := time.Now().Before(old.Expires) && s.rejected.Load() != old.Access
		if token = old.Access; err != nil || usable && time.Now().Before(old.RenewAt) {
			return err
		}
		next, err := s.refresh(ctx, old)
		if err != nil {
			if usable && ExitStatusOf(err) == ExitUnreachable {
				return nil
			}
			return err
		}
		token, l.Tokens[s.audience] = next.Access, next
		return l.write(path)
	})
	return token, err
}

func (s *loginTokens) refresh(ctx context.Context, old LoginToken) (LoginToken, error) {
	api, err := s.app.newAnonymousClient()
	if err != nil {
		return LoginToken{}, err
	}
	// An interrupt must not lose the only copy of the next refresh token.
	t, err := api.requestToken(context.WithoutCancel(ctx), "refresh", apitypes.RefreshRequest{RefreshToken: old.Refresh})
	if e, ok := errors.AsType[*APIError](err); ok && e.Status == http.StatusForbidden {
		const text = "the login has expired or was revoked: run felixctl login"
		fatal := &client.Error{Code: client.CodeUnauthenticated, Class: client.ClassFatal, Message: text}
		err = WithMessage(ExitRejected, fatal, text)
	}
	return t, err
}
