package api

import (
	"cmp"
	"mime"
	"net/http"
	"net/url"
	"strings"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
)

const formType = "application/x-www-form-urlencoded"

// Error codes of RFC 6749, section 5.2.
const (
	codeUnsupportedGrant = "unsupported_grant_type"
	codeInvalidScope     = "invalid_scope"
)

// oauthCodes translates the other error codes. The last two are from section 4.1.2.1.
var oauthCodes = map[string]string{
	codeUnauthenticated: "invalid_client", codeForbidden: "unauthorized_client", codeTooLarge: codeInvalidRequest,
	codeThrottled: "temporarily_unavailable", codeUnavailable: "temporarily_unavailable", codeInternal: "server_error",
}

func hasForm(r *http.Request) bool {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return kind == formType && r.ContentLength != 0
}

// serveClientCredentials implements the client credentials grant (RFC 6749, section 4.4). The client is a user, and the
// scope is the token's audience.
func (c *call) serveClientCredentials() response {
	c.writer.Header().Set("Pragma", "no-cache")
	token, err := c.grantClientCredentials()
	if err == nil {
		return ok(apitypes.OAuthToken{Token: token.Token, Type: token.Type, ExpiresIn: token.ExpiresIn})
	}
	e := toAPIError(err)
	status := e.status
	switch {
	case status == http.StatusUnauthorized:
		c.writer.Header().Set("WWW-Authenticate", `Basic realm="felix"`)
	case status >= http.StatusInternalServerError:
		c.server.peerLog.Warn("token request failed", zap.Error(err))
	case status != http.StatusTooManyRequests:
		status = http.StatusBadRequest
	}
	// A description may hold only printable ASCII without quotes and backslashes, and a user name can hold more.
	description := strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' || r == '"' || r == '\\' {
			return '?'
		}
		return r
	}, e.message)
	return response{status, apitypes.OAuthError{Code: cmp.Or(oauthCodes[e.code], e.code), Description: description}}
}

func (c *call) grantClientCredentials() (apitypes.Token, error) {
	text, err := c.readPublicBytes()
	if err != nil {
		return apitypes.Token{}, err
	}
	audience, candidates, err := parseClientCredentials(c.request, string(text))
	if err != nil {
		return apitypes.Token{}, err
	}
	id, err := c.verifyUser(candidates...)
	if err != nil {
		return apitypes.Token{}, err
	}
	return c.issueToken(id, &apitypes.TokenRequest{Audience: &audience}, c.server.opts.TokenTTL)
}

// parseClientCredentials returns the requested audience, and at least one way to read the client's credentials.
func parseClientCredentials(r *http.Request, body string) (audience string, candidates []password, err error) {
	form, err := url.ParseQuery(body)
	if err != nil {
		return "", nil, badRequest("the body is not a valid form")
	}
	for _, name := range []string{"grant_type", "scope", "client_id", "client_secret"} {
		if len(form[name]) > 1 {
			return "", nil, badRequest("%s is repeated", name)
		}
	}
	user, secret, isBasic := r.BasicAuth()
	audience = cmp.Or(form.Get("scope"), auth.AudienceBroker)
	switch {
	case form.Get("grant_type") == "":
		return "", nil, badRequest("grant_type is required, or send JSON with Content-Type: application/json")
	case form.Get("grant_type") != "client_credentials":
		return "", nil, newError(http.StatusBadRequest, codeUnsupportedGrant, "grant_type must be client_credentials")
	case audience != auth.AudienceBroker && audience != auth.AudienceControlPlane:
		return "", nil, newError(http.StatusBadRequest, codeInvalidScope,
			"scope must be omitted, %s or %s", auth.AudienceBroker, auth.AudienceControlPlane)
	case form.Get("client_secret") != "" && r.Header.Get("Authorization") != "":
		return "", nil, badRequest("send either an Authorization header or client_secret, not both")
	case !isBasic:
		return audience, []password{{form.Get("client_id"), form.Get("client_secret")}}, nil
	}
	// Section 2.3.1 requires percent-encoding in the header, but Java by default and librdkafka omit it.
	candidates = []password{{user, secret}}
	decodedUser, userErr := url.QueryUnescape(user)
	decodedSecret, secretErr := url.QueryUnescape(secret)
	if decoded := (password{decodedUser, decodedSecret}); cmp.Or(userErr, secretErr) == nil && decoded != candidates[0] {
		candidates = append(candidates, decoded)
	}
	return audience, candidates, nil
}
