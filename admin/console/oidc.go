package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"net/url"

	"github.com/coreos/go-oidc/v3/oidc"
	"go.uber.org/zap"
	"golang.org/x/oauth2"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
)

// OIDCOptions identifies the console to an OpenID Connect provider.
type OIDCOptions struct {
	Issuer                 string
	ClientID, ClientSecret string // the secret is empty for a public client
	Scopes                 []string
}

const (
	callbackPath = "/signin/callback"
	// oidcCookie holds the state of a sign-in that is in progress, so that anonymous requests allocate nothing here.
	oidcCookie        = "felix_oidc"
	oidcCookieSeconds = 600
)

// discover fetches the provider's endpoints.
func (r *request) discover(ctx context.Context) (*oidc.Provider, *oauth2.Config, error) {
	opts := &r.console.opts.OIDC
	provider, err := oidc.NewProvider(ctx, opts.Issuer)
	if err != nil {
		return nil, nil, r.providerFailure(err)
	}
	conf := &oauth2.Config{
		ClientID: opts.ClientID, ClientSecret: opts.ClientSecret, Endpoint: provider.Endpoint(),
		Scopes:      append([]string{oidc.ScopeOpenID}, opts.Scopes...),
		RedirectURL: r.console.origin(r.http) + Root + callbackPath,
	}
	if opts.ClientSecret == "" {
		// By default, oauth2 first tries basic authentication, which a provider may reject for a public client.
		conf.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	return provider, conf, nil
}

// providerContext returns a context for requests to the provider, which leave no idle connections.
func (r *request) providerContext() (context.Context, context.CancelFunc) {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	return context.WithTimeout(oidc.ClientContext(r.ctx, &http.Client{Transport: transport}), requestTimeout)
}

func (r *request) providerFailure(err error) error {
	r.console.opts.Logger.Warn("sign-in through the identity provider failed", zap.Error(err))
	return unavailable("The identity provider is unreachable or rejected the sign-in. The node's log has the details.")
}

// startOIDC starts the authorization code flow with PKCE (RFC 7636).
func startOIDC(r *request) error {
	ctx, cancel := r.providerContext()
	defer cancel()
	_, conf, err := r.discover(ctx)
	if err != nil {
		return err
	}
	state, nonce, verifier := rand.Text(), rand.Text(), oauth2.GenerateVerifier()
	r.setCookie(oidcCookie, url.Values{
		"state": {state}, "nonce": {nonce}, "verifier": {verifier}, "next": {localPath(r.value("next"))},
		"tenant": {cmp.Or(r.value("tenant"), r.console.opts.DefaultTenant)},
	}.Encode(), oidcCookieSeconds)
	r.redirect(conf.AuthCodeURL(state, oidc.Nonce(nonce), oauth2.S256ChallengeOption(verifier)))
	return nil
}

func finishOIDC(r *request) error {
	var pending url.Values
	if cookie, err := r.http.Cookie(r.cookieName(oidcCookie)); err == nil {
		pending, _ = url.ParseQuery(cookie.Value) // the state check rejects a malformed cookie
	}
	// The state ties the response to this browser. Otherwise a link could sign the user in as an attacker.
	// Without a cookie the state is empty, and would match a callback that omits it.
	if state := pending.Get("state"); state == "" || state != r.value("state") {
		return invalid("This sign-in has expired or was started in another browser. Try again.")
	}
	r.setCookie(oidcCookie, "", -1)
	if reason := r.value("error"); reason != "" {
		return invalid("The identity provider rejected the sign-in: %.200s", cmp.Or(r.value("error_description"), reason))
	}
	idToken, name, err := r.redeemCode(pending)
	if err != nil {
		return err
	}
	tenant := pending.Get("tenant")
	return r.startSession(tenant, name, pending.Get("next"), r.loginTokens(tenant, idToken))
}

// redeemCode exchanges the authorization code for an ID token, and returns that with the user's display name.
func (r *request) redeemCode(pending url.Values) (idToken, name string, err error) {
	ctx, cancel := r.providerContext()
	defer cancel()
	provider, conf, err := r.discover(ctx)
	if err != nil {
		return "", "", err
	}
	response, err := conf.Exchange(ctx, r.value("code"), oauth2.VerifierOption(pending.Get("verifier")))
	if err != nil {
		return "", "", r.providerFailure(err)
	}
	idToken, _ = response.Extra("id_token").(string)
	verified, err := provider.VerifierContext(ctx, &oidc.Config{ClientID: conf.ClientID}).Verify(ctx, idToken)
	if err != nil {
		return "", "", r.providerFailure(err)
	}
	if verified.Nonce != pending.Get("nonce") {
		return "", "", invalid("The identity provider's token belongs to another sign-in. Try again.")
	}
	var claims struct{ Name, Email string }
	_ = verified.Claims(&claims) // both are optional
	return idToken, cmp.Or(claims.Email, claims.Name, verified.Subject), nil
}

// loginTokens exchanges an ID token once for each audience, and uses the refresh tokens from then on.
func (r *request) loginTokens(tenant, idToken string) tokenSource {
	api := r.apiClient("Bearer " + idToken)
	var issued [2]apitypes.Token
	return func(ctx context.Context) (tokens, error) {
		for i, audience := range []string{auth.AudienceControlPlane, auth.AudienceBroker} {
			var next apitypes.Token
			var err error
			if issued[i].RefreshToken == "" {
				next, err = api.exchange(ctx, tenant, audience)
			} else {
				err = api.call(ctx, http.MethodPost, apiPath("tenants", tenant, "token", "refresh"),
					apitypes.RefreshRequest{RefreshToken: issued[i].RefreshToken}, &next)
			}
			if err != nil {
				return tokens{}, err
			}
			issued[i] = next
		}
		return tokens{issued[0].Token, issued[1].Token}, nil
	}
}
