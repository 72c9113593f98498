package cluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/compat/harness"
)

const (
	loginIssuer = "https://idp.invalid"
	loginGroup  = "admins"
	// allowProviderEnv lets the nodes fetch the provider's keys over plain HTTP.
	allowProviderEnv = "FELIX_CONTROLPLANE_OIDC_ALLOW_INSECURE_HTTP=true"
)

// logins holds the logins of people at an identity provider, which runs on the clients' address.
type logins struct {
	signer  jose.Signer
	people  int
	valid   []apitypes.Token
	revoked []apitypes.Token
}

// startProvider serves the provider's keys until ctx ends, and makes the members of loginGroup administrators.
func (l *logins) startProvider(ctx context.Context, d *deployment) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if l.signer, err = jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil); err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", clientIP+":0")
	if err != nil {
		return err
	}
	keys := &http.Server{ReadTimeout: callTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public()}}})
	})}
	go func() { _ = keys.Serve(listener) }()
	context.AfterFunc(ctx, func() { _ = keys.Close() })
	return errors.Join(
		d.postJSON(ctx, d.nodes[0], tenantPath+"/idp-issuers", apitypes.Issuer{
			Issuer: loginIssuer, KeysURL: "http://" + listener.Addr().String(), Audiences: []string{"felix"},
			Claims: apitypes.ClaimMappings{Groups: "groups"},
		}),
		d.postJSON(ctx, d.nodes[0], tenantPath+"/rbac/policies", apitypes.Policy{
			Subject: auth.GroupSubject(loginIssuer, loginGroup), Action: "tenant.manage", Object: "tenant:default",
		}),
	)
}

// callAs sends a request to the control API of n. It returns the token in the response, if there is one.
func callAs(ctx context.Context, n *node, bearer, request, body string) (token apitypes.Token, _ error) {
	header := http.Header{"Authorization": {"Bearer " + bearer}, "Content-Type": {"application/json"}, "Connection": {"close"}}
	response, _, err := harness.HTTPAPI{n.ip + apiPort}.Do(ctx, request, header, []byte(body))
	if err != nil {
		return token, fmt.Errorf("%s on %s: %w", request, n.name, err)
	}
	return token, json.Unmarshal(response, &token)
}

// add signs in two people through n, which must be a controller, and revokes the second.
func (l *logins) add(ctx context.Context, d *deployment, n *node) error {
	var subject string
	for _, list := range []*[]apitypes.Token{&l.valid, &l.revoked} {
		l.people++
		subject = fmt.Sprint("person-", l.people)
		signed, err := jwt.Signed(l.signer).Claims(map[string]any{
			"iss": loginIssuer, "aud": "felix", "sub": subject, "groups": []string{loginGroup},
			"iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
		}).Serialize()
		if err != nil {
			return err
		}
		token, err := callAs(ctx, n, signed, "POST "+tenantPath+"/token/exchange",
			fmt.Sprintf(`{"audience":%q}`, auth.AudienceControlPlane))
		if err != nil {
			return err
		}
		*list = append(*list, token)
	}
	return d.postJSON(ctx, n, tenantPath+"/refresh-tokens/revoke",
		apitypes.RevokeRequest{Principal: auth.ExternalPrincipal(loginIssuer, subject)})
}

// check requires every controller to accept and refresh the valid logins, and to reject the others.
func (l *logins) check(ctx context.Context, d *deployment) error {
	const list, refresh = "GET " + tenantPath + "/idp-issuers", "POST " + tenantPath + "/token/refresh"
	for _, n := range d.nodes[:d.voters()] {
		for i, token := range l.valid {
			err := await(ctx, "a login", func(ctx context.Context) error {
				_, err := callAs(ctx, n, token.Token, list, "")
				return err
			})
			if err != nil {
				return err
			}
			// A refresh token works once, so this request is not repeated.
			if l.valid[i], err = callAs(ctx, n, "", refresh, fmt.Sprintf(`{"refresh_token":%q}`, token.RefreshToken)); err != nil {
				return err
			}
		}
		for _, token := range l.revoked {
			_, err := callAs(ctx, n, token.Token, list, "")
			_, refreshErr := callAs(ctx, n, "", refresh, fmt.Sprintf(`{"refresh_token":%q}`, token.RefreshToken))
			if !hasStatus(err, http.StatusUnauthorized) || !hasStatus(refreshErr, http.StatusForbidden) {
				return errors.Join(err, refreshErr, fmt.Errorf("%s did not reject a revoked login", n.name))
			}
		}
	}
	return nil
}
