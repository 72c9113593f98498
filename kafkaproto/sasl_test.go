package kafkaproto

import (
	"context"
	"encoding/binary"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/network/memnet"
)

// fakeVerifier accepts any user with the password "secret". For the user "unreachable" it returns an internal error.
type fakeVerifier struct{ lifetime time.Duration }

func (v fakeVerifier) VerifyPlain(_ context.Context, _ netip.Addr, user, password string) (Identity, error) {
	switch {
	case user == "unreachable":
		return Identity{}, errors.New("dial key server: timeout")
	case password != "secret":
		return Identity{}, errcode.New(errcode.AuthenticationFailed, "the token is not valid for this tenant")
	}
	id := Identity{Caller: Caller{Tenant: user, Principal: "p"}}
	if v.lifetime != 0 {
		id.Expires = time.Now().Add(v.lifetime)
	}
	return id, nil
}

func withVerifier(v Verifier) func(*Options) { return func(o *Options) { o.Verifier = v } }

func handshake(c *client, version int16, mechanism string) *kmsg.SASLHandshakeResponse {
	c.t.Helper()
	req := kmsg.NewPtrSASLHandshakeRequest()
	req.SetVersion(version)
	req.Mechanism = mechanism
	return c.roundTrip(req).(*kmsg.SASLHandshakeResponse)
}

func authenticate(c *client, version int16, token string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	req := kmsg.NewPtrSASLAuthenticateRequest()
	req.SetVersion(version)
	req.SASLAuthBytes = []byte(token)
	return c.roundTrip(req).(*kmsg.SASLAuthenticateResponse)
}

func TestSASLPlain(t *testing.T) {
	h := newHarness(t, withVerifier(fakeVerifier{}))
	h.backend.addTopic("default", "a", 1)
	for version := int16(0); version <= 2; version++ {
		c := h.dial()
		api := kmsg.NewPtrApiVersionsRequest()
		if resp := c.roundTrip(api).(*kmsg.ApiVersionsResponse); len(resp.ApiKeys) != len(h.srv.apis.sorted) {
			t.Error("ApiVersions before authentication does not list all APIs")
		}
		if resp := handshake(c, 1, "PLAIN"); resp.ErrorCode != 0 || len(resp.SupportedMechanisms) != 1 ||
			resp.SupportedMechanisms[0] != "PLAIN" {
			t.Fatalf("handshake: %+v", resp)
		}
		if resp := authenticate(c, version, "\x00t1\x00secret"); resp.ErrorCode != 0 ||
			resp.SessionLifetimeMillis != 0 || resp.ErrorMessage != nil {
			t.Fatalf("v%d: %+v", version, resp)
		}
		if resp := c.roundTrip(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse); len(resp.Topics) != 1 {
			t.Errorf("topics after authentication: %+v", resp.Topics)
		}
		if resp := handshake(c, 1, "PLAIN"); resp.ErrorCode != 34 { // a credential without expiry cannot reauthenticate
			t.Errorf("second handshake: %+v", resp)
		}
		if resp := authenticate(c, version, "\x00t1\x00secret"); resp.ErrorCode != 34 {
			t.Errorf("second authentication: %+v", resp)
		}
		c.roundTrip(kmsg.NewPtrMetadataRequest())
	}
}

// Clients treat every SASL error code as fatal, so the connection closes without a response.
func TestConnectionBeyondTheShareIsClosedDuringAuthentication(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.Verifier, o.MaxConnections = fakeVerifier{}, 8 })
	const token = "\x00t1\x00secret"
	var established []*client
	for range 7 {
		c := h.dial()
		handshake(c, 1, "PLAIN")
		authenticate(c, 1, token)
		established = append(established, c)
	}
	extra := h.dial()
	handshake(extra, 1, "PLAIN")
	extra.send(&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte(token)})
	extra.wantClosed()
	for _, c := range established {
		c.roundTrip(kmsg.NewPtrMetadataRequest())
	}
}

func TestSASLFailures(t *testing.T) {
	h := newHarness(t, withVerifier(fakeVerifier{}))
	cases := []struct{ name, token, text string }{
		{"wrong password", "\x00t1\x00wrong", "not valid for this tenant"},
		{"empty password", "\x00t1\x00", "malformed"},
		{"empty user", "\x00\x00secret", "malformed"},
		{"one NUL", "t1\x00secret", "malformed"},
		{"three NULs", "\x00t1\x00secret\x00", "malformed"},
		{"another authorization id", "t2\x00t1\x00secret", "authorization id"},
		{"verifier unreachable", "\x00unreachable\x00x", "cannot check credentials"},
		{"empty", "", "malformed"},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			c := h.dial()
			handshake(c, 1, "PLAIN")
			began := time.Now()
			resp := authenticate(c, 1, tc.token)
			if resp.ErrorCode != 58 || resp.ErrorMessage == nil || !strings.Contains(*resp.ErrorMessage, tc.text) ||
				!strings.HasPrefix(*resp.ErrorMessage, "Felix: ") ||
				!strings.HasSuffix(*resp.ErrorMessage,
					". The user name is the tenant if the password is a token.") {
				t.Errorf("got %d %v", resp.ErrorCode, resp.ErrorMessage)
			}
			if strings.Contains(*resp.ErrorMessage, "dial") {
				t.Error("the internal error leaked to the client")
			}
			if took := time.Since(began); took < failedAuthDelay {
				t.Errorf("response took %v", took)
			}
			c.wantClosed()
		})
	}
}

func TestSASLOutOfOrder(t *testing.T) {
	h := newHarness(t, withVerifier(fakeVerifier{}))
	c := h.dial()
	if resp := authenticate(c, 1, "\x00t1\x00secret"); resp.ErrorCode != 34 {
		t.Errorf("token without handshake: %+v", resp)
	}
	c.wantClosed()

	c = h.dial()
	c.send(kmsg.NewPtrMetadataRequest())
	c.wantClosed()

	c = h.dial()
	handshake(c, 1, "PLAIN")
	req := kmsg.NewPtrMetadataRequest()
	req.SetVersion(13)
	if resp := c.roundTrip(req).(*kmsg.MetadataResponse); resp.ErrorCode != 34 || len(resp.Topics) != 0 {
		t.Errorf("request between handshake and token: %+v", resp)
	}
	c.wantClosed()

	c = h.dial()
	handshake(c, 1, "PLAIN")
	if resp := c.roundTrip(newMetadataRequest(5, "a")).(*kmsg.MetadataResponse); resp.Topics[0].ErrorCode != 34 ||
		*resp.Topics[0].Topic != "a" {
		t.Errorf("Metadata v5 between handshake and token: %+v", resp)
	}
	c.wantClosed()

	c = h.dial()
	handshake(c, 1, "PLAIN")
	wantCode(t, "second handshake before the token", handshake(c, 1, "PLAIN").ErrorCode, errcode.IllegalSASLState)
	c.wantClosed()

	c = h.dial()
	handshake(c, 1, "PLAIN")
	c.send(newFetchRequest("a", 0))
	c.wantClosed()

	c = h.dial()
	if resp := handshake(c, 1, "SCRAM-SHA-256"); resp.ErrorCode != 33 || len(resp.SupportedMechanisms) != 1 {
		t.Errorf("SCRAM: %+v", resp)
	}
	c.wantClosed()

	open := newHarness(t, nil).dial()
	if resp := handshake(open, 1, "PLAIN"); resp.ErrorCode != 34 {
		t.Errorf("handshake on a listener without SASL: %+v", resp)
	}
	open.roundTrip(kmsg.NewPtrMetadataRequest())
}

func TestSASLRawTokens(t *testing.T) {
	h := newHarness(t, withVerifier(fakeVerifier{}))
	raw := func(token string) []byte {
		return append(binary.BigEndian.AppendUint32(nil, uint32(len(token))), token...)
	}
	c := h.dial()
	if resp := handshake(c, 0, "PLAIN"); resp.ErrorCode != 0 {
		t.Fatalf("handshake v0: %+v", resp)
	}
	c.write(raw("\x00t1\x00secret"))
	if b := c.readFrame(); len(b) != 0 {
		t.Errorf("response to a valid token: %x, want an empty frame", b)
	}
	c.roundTrip(kmsg.NewPtrMetadataRequest())

	c = h.dial()
	handshake(c, 0, "PLAIN")
	c.write(raw("\x00t1\x00no"))
	c.wantClosed()

	c = h.dial()
	handshake(c, 0, "PLAIN")
	c.write(raw(""))
	c.wantClosed()
}

// Fake time keeps the session from expiring between requests.
func TestSASLSessionLifetime(t *testing.T) { synctest.Test(t, testSASLSessionLifetime) }

func testSASLSessionLifetime(t *testing.T) {
	h := newFakePipeHarness(t, withVerifier(fakeVerifier{lifetime: 300 * time.Millisecond}))
	c := h.pipe()
	handshake(c, 1, "PLAIN")
	resp := authenticate(c, 1, "\x00t1\x00secret")
	if resp.ErrorCode != 0 || resp.SessionLifetimeMillis <= 0 || resp.SessionLifetimeMillis > 300 {
		t.Fatalf("got %+v", resp)
	}
	handshake(c, 1, "PLAIN")
	if resp := authenticate(c, 1, "\x00t1\x00secret"); resp.ErrorCode != 0 {
		t.Fatalf("reauthentication: %+v", resp)
	}
	c.roundTrip(kmsg.NewPtrMetadataRequest())
	handshake(c, 1, "PLAIN")
	if resp := authenticate(c, 1, "\x00t2\x00secret"); resp.ErrorCode != 58 {
		t.Errorf("another principal: %+v", resp)
	}
	c.wantClosed()

	c = h.pipe()
	handshake(c, 1, "PLAIN")
	authenticate(c, 1, "\x00t1\x00secret")
	time.Sleep(310 * time.Millisecond)
	c.send(kmsg.NewPtrMetadataRequest())
	c.wantClosed()
}

type acceptAllVerifier struct{}

func (acceptAllVerifier) VerifyPlain(_ context.Context, _ netip.Addr, user, _ string) (Identity, error) {
	return Identity{Caller: Caller{Tenant: user, Principal: user}}, nil
}

// tokenVerifier maps each token to a canned verification result.
type tokenVerifier map[string]struct {
	identity Identity
	err      error
}

func (v tokenVerifier) VerifyPlain(_ context.Context, _ netip.Addr, _, token string) (Identity, error) {
	t, ok := v[token]
	if !ok {
		return Identity{}, errcode.New(errcode.AuthenticationFailed, "the signature of the token is not valid")
	}
	return t.identity, t.err
}

// An invalid token gets SASL_AUTHENTICATION_FAILED with a helpful message that omits the token, and the connection is
// closed.
func TestSASLRejectsInvalidTokens(t *testing.T) {
	rejected := func(text string) error { return errcode.New(errcode.AuthenticationFailed, text) }
	h := newHarness(t, withVerifier(tokenVerifier{
		"tok-audience": {err: rejected("the token is for felix-controlplane, not for felix-broker")},
		"tok-expired":  {err: rejected("the token has expired")},
		"tok-ends": {
			identity: Identity{Caller: Caller{Tenant: "t1", Principal: "p"}, Expires: time.Now().Add(-time.Second)},
		},
		"tok-good": {identity: Identity{Caller: Caller{Tenant: "t1", Principal: "p"}}},
	}))
	h.backend.addTopic("default", "a", 1)
	for _, tt := range []struct{ name, token, text string }{
		{"wrong_audience", "tok-audience", "felix-controlplane"},
		{"expired", "tok-expired", "expired"},
		{"expired_after_verification", "tok-ends", "expired"},
		{"foreign", "tok-unknown", "signature"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := h.dial()
			handshake(c, 1, "PLAIN")
			resp := authenticate(c, 2, "\x00t1\x00"+tt.token)
			if resp.ErrorCode != 58 || resp.ErrorMessage == nil || resp.SessionLifetimeMillis != 0 {
				t.Fatalf("got %+v", resp)
			}
			if text := *resp.ErrorMessage; !strings.Contains(text, tt.text) ||
				!strings.Contains(text, "The user name is the tenant") || strings.Contains(text, tt.token) {
				t.Errorf("unexpected message %q", text)
			}
			c.wantClosed()
		})
	}
	c := h.dial()
	handshake(c, 1, "PLAIN")
	if resp := authenticate(c, 2, "\x00t1\x00tok-good"); resp.ErrorCode != 0 {
		t.Errorf("valid token: %+v", resp)
	}
	if topics := c.roundTrip(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse).Topics; len(topics) != 1 {
		t.Errorf("%d topics", len(topics))
	}
}

// verifierFunc adapts a function to Verifier.
type verifierFunc func(user, password string) (Identity, error)

func (f verifierFunc) VerifyPlain(_ context.Context, _ netip.Addr, user, password string) (Identity, error) {
	return f(user, password)
}

// plainExchange runs a whole PLAIN exchange and returns its last response.
func plainExchange(c *client, message string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	handshake(c, 1, "PLAIN")
	return authenticate(c, 2, message)
}

func TestFailedSASLAuthenticationIsAudited(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		wantCode(t, "right password", plainExchange(h.dial(), "\x00app\x00secret").ErrorCode, errcode.OK)
		h.audit.want(t)
		wantCode(t, "wrong password", plainExchange(h.dial(), "\x00app\x00guess").ErrorCode, errcode.AuthenticationFailed)
		h.audit.want(t, "authentication failed: app")
	})
}

// A connection that is anonymous or has authenticated before may send large requests, but no large SASL message.
func TestSASLMessageSizeIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, func(o *Options) {
			o.Verifier, o.Anonymous = acceptAllVerifier{}, &Caller{Tenant: testTenant}
		})
		const prefix = "\x00t1\x00"
		largest := prefix + strings.Repeat("x", 64<<10-len(prefix))
		wantCode(t, "64 KiB", plainExchange(h.pipe(), largest).ErrorCode, errcode.OK)
		wantCode(t, "one more byte", plainExchange(h.pipe(), largest+"x").ErrorCode, errcode.AuthenticationFailed)
	})
}

func TestSessionEndsWithItsCredentialOrAtTheLimit(t *testing.T) {
	for _, tc := range []struct {
		name                    string
		credential, limit, want time.Duration // zero is unlimited
	}{
		{"neither", 0, 0, 0},
		{"only a credential", time.Hour, 0, time.Hour},
		{"only a limit", 0, time.Minute, time.Minute},
		{"earlier limit", time.Hour, time.Minute, time.Minute},
		{"earlier credential", time.Second, time.Minute, time.Second},
		{"shortest lifetime", time.Millisecond, 0, time.Millisecond},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			h := newHarness(t, func(o *Options) { o.Verifier, o.MaxSessionLifetime = fakeVerifier{tc.credential}, tc.limit })
			resp := plainExchange(h.dial(), "\x00t1\x00secret")
			if resp.ErrorCode != 0 || resp.SessionLifetimeMillis != tc.want.Milliseconds() {
				t.Errorf("got %+v, want a lifetime of %v", resp, tc.want)
			}
		})
	}
}

func TestReauthenticationCannotChangeThePrincipal(t *testing.T) {
	verifier := tokenVerifier{
		"same":             {identity: Identity{Caller: Caller{Tenant: "t1", Principal: "p"}}},
		"other principal":  {identity: Identity{Caller: Caller{Tenant: "t1", Principal: "q"}}},
		"other tenant":     {identity: Identity{Caller: Caller{Tenant: "t2", Principal: "p"}}},
		"recreated tenant": {identity: Identity{Caller: Caller{Tenant: "t1", Principal: "p", Incarnation: 2}}},
	}
	for token := range verifier {
		memnet.Run(t, token, func(t *testing.T) {
			c := newHarness(t, func(o *Options) { o.Verifier, o.MaxSessionLifetime = verifier, time.Hour }).dial()
			wantCode(t, "first session", plainExchange(c, "\x00t1\x00same").ErrorCode, errcode.OK)
			code := plainExchange(c, "\x00t1\x00"+token).ErrorCode
			if token == "same" {
				wantCode(t, "second session", code, errcode.OK)
				return
			}
			wantCode(t, "second session", code, errcode.AuthenticationFailed)
			c.wantClosed()
		})
	}
}

// Apply does not see the identity of a connection whose credential is still being verified.
func TestRevocationDuringAuthenticationClosesTheConnection(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		h := newUserHarness(t, func(o *Options) {
			users := o.Verifier
			o.Verifier = verifierFunc(func(user, password string) (Identity, error) {
				id, err := users.VerifyPlain(t.Context(), netip.Addr{}, user, password)
				<-resume
				return id, err
			})
		})
		req := &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00app\x00secret")}
		handshake(h.client, 1, "PLAIN")
		id := h.send(req)
		synctest.Wait()
		h.revoke("app")
		h.srv.Apply(h.b.Image())
		close(resume)
		h.receive(req, id)
		h.wantClosed()
	})
}
