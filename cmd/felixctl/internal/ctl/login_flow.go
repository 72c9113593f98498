package ctl

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"runtime"
	"strings"
	"sync"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// obtainIDToken signs in to the provider. It does not verify the token, because the server does.
func (a *app) obtainIDToken(ctx context.Context, o *loginOptions) (string, error) {
	if o.idTokenFile != "" {
		return cli.LoadToken("", o.idTokenFile, "id-token-file")
	}
	if o.Issuer == "" || o.ClientID == "" {
		return "", cli.UsageErrorf("--issuer and --client-id are required")
	}
	ctx = oidc.ClientContext(ctx, &http.Client{Timeout: a.Timeout})
	provider, err := oidc.NewProvider(ctx, o.Issuer)
	if err != nil {
		return "", cli.UnreachableErrorf("discover the identity provider: %w", err)
	}
	conf := &oauth2.Config{
		ClientID: o.ClientID, ClientSecret: o.clientSecret, Endpoint: provider.Endpoint(),
		Scopes: append([]string{oidc.ScopeOpenID}, o.Scopes...),
	}
	if o.clientSecret == "" {
		conf.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	var token *oauth2.Token
	if o.device {
		token, err = a.deviceFlow(ctx, conf)
	} else {
		token, err = a.browserFlow(ctx, conf, o)
	}
	if err != nil {
		return "", err
	}
	if idToken, _ := token.Extra("id_token").(string); idToken != "" {
		return idToken, nil
	}
	return "", errors.New("the identity provider returned no ID token")
}

// deviceFlow runs the device authorization grant (RFC 8628).
func (a *app) deviceFlow(ctx context.Context, conf *oauth2.Config) (*oauth2.Token, error) {
	code, err := conf.DeviceAuth(ctx)
	if err != nil {
		return nil, err
	}
	a.Infof("to sign in, open %s and confirm the code %s",
		cmp.Or(code.VerificationURIComplete, code.VerificationURI), code.UserCode)
	return conf.DeviceAccessToken(ctx, code)
}

// browserFlow runs the authorization code grant with PKCE and a loopback redirect (RFC 8252).
func (a *app) browserFlow(ctx context.Context, conf *oauth2.Config, o *loginOptions) (*oauth2.Token, error) {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint("127.0.0.1:", o.port))
	if err != nil {
		return nil, err
	}
	conf.RedirectURL = "http://" + ln.Addr().String() + "/callback"
	state, verifier, callbacks := rand.Text(), oauth2.GenerateVerifier(), make(chan *http.Request, 1)
	server := &http.Server{ReadTimeout: a.Timeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("state") != state {
			http.NotFound(w, r)
			return
		}
		_, _ = fmt.Fprintln(w, "You can close this page and return to felixctl.")
		select {
		case callbacks <- r:
		default:
		}
	})}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { _ = server.Serve(ln) })
	defer func() { _ = server.Shutdown(ctx) }()

	target := conf.AuthCodeURL(state, oauth2.S256ChallengeOption(verifier))
	a.Infof("to sign in, open %s", target)
	if !o.noBrowser {
		openBrowser(context.WithoutCancel(ctx), target)
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case r := <-callbacks:
		if problem := r.Form.Get("error"); problem != "" {
			return nil, cli.RejectedErrorf("the identity provider returned %q: %q", problem, r.Form.Get("error_description"))
		}
		return conf.Exchange(ctx, r.Form.Get("code"), oauth2.VerifierOption(verifier))
	}
}

// openBrowser ignores failures, because the URL has been printed.
func openBrowser(ctx context.Context, target string) {
	if !strings.HasPrefix(target, "https://") && !strings.HasPrefix(target, "http://") {
		return // the provider chose the URL, and other schemes can start programs
	}
	argv := []string{"xdg-open", target}
	switch runtime.GOOS {
	case "darwin":
		argv[0] = "open"
	case "windows":
		argv = []string{"rundll32", "url.dll,FileProtocolHandler", target}
	}
	if cmd := exec.CommandContext(ctx, argv[0], argv[1:]...); cmd.Start() == nil {
		_ = cmd.Process.Release() // the browser outlives felixctl
	}
}
