package kafkaproto

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"reflect"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
)

// SaslHandshake, versions 0 and 1: tokens follow as raw frames (v0) or in SaslAuthenticate (v1).
//
// SaslAuthenticate, versions 0 to 2:
//
//	1  session_lifetime_ms
//	2  flexible
//
// PLAIN is the only mechanism. A session expires with its credential. Clients that support KIP-368 reauthenticate
// before then, and others are disconnected at their next request.
//
// As in Kafka, a failed authentication pauses the connection for 100 ms, then sends the error and closes it.

const (
	mechanismPlain = "PLAIN"
	// failedAuthDelay slows down password guessing (Kafka: connection.failed.authentication.delay.ms).
	failedAuthDelay = 100 * time.Millisecond
)

// saslState is a connection's SASL state. It is allocated at the first handshake.
type saslState struct {
	awaitingToken bool      // the handshake has selected a mechanism
	raw           bool      // the token has no request header (SaslHandshake v0)
	done          bool      // authenticated at least once
	expires       time.Time // when the credential expires; zero means never
}

// expectsRawToken reports whether the next frame is a SASL token without a request header. The receiver may be nil.
func (s *saslState) expectsRawToken() bool { return s != nil && s.raw && s.awaitingToken }

// sessionExpired reports whether the connection's credential has expired.
func (c *conn) sessionExpired() bool {
	return c.sasl != nil && !c.sasl.expires.IsZero() && c.srv.opts.Now().After(c.sasl.expires)
}

// mayAuthenticate reports whether a SASL handshake is allowed. Reauthentication is allowed only if the credential has
// an expiry.
func (c *conn) mayAuthenticate() bool {
	return c.listener.Verifier != nil && (c.sasl == nil || !c.sasl.done || !c.sasl.expires.IsZero())
}

func handleSASLHandshake(c *call) {
	resp := c.emptyResponse().(*kmsg.SASLHandshakeResponse)
	if c.conn.listener.Verifier != nil {
		resp.SupportedMechanisms = []string{mechanismPlain}
	}
	switch {
	case !c.conn.mayAuthenticate():
		resp.ErrorCode = c.kindCode(errcode.IllegalSASLState)
		c.reply(resp)
	case c.req.(*kmsg.SASLHandshakeRequest).Mechanism != mechanismPlain:
		resp.ErrorCode = c.kindCode(errcode.UnsupportedSASLMechanism)
		c.replyThenClose(resp)
	default:
		if c.conn.sasl == nil {
			c.conn.sasl = new(saslState)
		}
		c.conn.sasl.awaitingToken, c.conn.sasl.raw = true, c.version == 0
		c.reply(resp)
	}
}

func handleSASLAuthenticate(c *call) {
	resp := c.emptyResponse().(*kmsg.SASLAuthenticateResponse)
	if s := c.conn.sasl; s == nil || !s.awaitingToken {
		text := "SaslAuthenticate requires a successful SaslHandshake"
		resp.ErrorCode, resp.ErrorMessage = c.kindCode(errcode.IllegalSASLState), &text
		if c.conn.authenticated {
			c.reply(resp)
			return
		}
		c.replyThenClose(resp)
		return
	}
	lifetime, err := c.conn.authenticate(c.req.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes)
	if err != nil {
		text := c.conn.authFailureText(err)
		resp.ErrorCode, resp.ErrorMessage = c.kindCode(errcode.AuthenticationFailed), &text
		c.srv.sleep(failedAuthDelay)
		c.replyThenClose(resp)
		return
	}
	resp.SASLAuthBytes = []byte{}
	resp.SessionLifetimeMillis = lifetime.Milliseconds()
	c.reply(resp)
}

// handleRawToken handles the token that follows SaslHandshake v0. It responds with an empty frame on success and
// closes the connection on failure.
func (c *conn) handleRawToken(token []byte) {
	if _, err := c.authenticate(token); err != nil {
		c.srv.sleep(failedAuthDelay)
		c.close(err)
		return
	}
	r := newResponse()
	r.head = append(r.head, 0, 0, 0, 0)
	c.complete(c.newSlot(), r)
}

// authenticate verifies a PLAIN message and sets the connection's identity. It returns the credential's remaining
// lifetime, or 0 if it never expires. Each attempt requires a new handshake.
func (c *conn) authenticate(token []byte) (lifetime time.Duration, err error) {
	c.sasl.awaitingToken = false
	user, password, err := parsePlain(token)
	if err != nil {
		return 0, err
	}
	id, err := c.listener.Verifier.VerifyPlain(c.srv.ctx, user, password)
	if err != nil {
		return 0, err
	}
	if id.Caller.Tenant != user {
		return 0, errcode.New(errcode.AuthenticationFailed, "the credential belongs to another tenant")
	}
	if err := c.checkCertificate(&id); err != nil {
		return 0, err
	}
	if c.sasl.done && (id.Caller.Tenant != c.caller.Tenant || id.Caller.Principal != c.caller.Principal ||
		id.Caller.Incarnation != c.caller.Incarnation) {
		return 0, errcode.New(errcode.AuthenticationFailed, "the principal changed during reauthentication")
	}
	if !id.Expires.IsZero() {
		if lifetime = id.Expires.Sub(c.srv.opts.Now()); lifetime < time.Millisecond {
			return 0, errcode.New(errcode.AuthenticationFailed, "the token has expired")
		}
	}
	c.caller, c.authenticated = id.Caller, true
	c.setTenant(&tenantRef{id.Caller.Tenant, id.Caller.Incarnation})
	c.sasl.done, c.sasl.expires = true, id.Expires
	return lifetime, nil
}

// checkCertificate enforces Options.BindCertificates on a TLS connection. It uses id.CheckCertificate if set.
// Otherwise the certificate must have the URI felix:principal:<principal>, or a DNS name or IP address that matches
// the principal by hostname rules.
func (c *conn) checkCertificate(id *Identity) error {
	tc, ok := c.nc.(*tls.Conn)
	if !ok || !c.listener.BindCertificates {
		return nil
	}
	certs := tc.ConnectionState().PeerCertificates // verified by the handshake
	if len(certs) == 0 {
		return errcode.New(errcode.AuthenticationFailed,
			"a client certificate is required because credentials are bound to certificates")
	}
	if id.CheckCertificate != nil {
		return id.CheckCertificate(certs[0])
	}
	if isIssuedTo(certs[0], id.Caller.Principal) {
		return nil
	}
	return errcode.New(errcode.AuthenticationFailed, "the client certificate was issued to a different principal")
}

// isIssuedTo reports whether one of cert's subject alternative names identifies principal.
func isIssuedTo(cert *x509.Certificate, principal string) bool {
	for _, uri := range cert.URIs {
		if uri.String() == principalURI+principal {
			return true
		}
	}
	return principal != "" && cert.VerifyHostname(principal) == nil
}

// principalURI is the prefix of a certificate URI that identifies a principal.
const principalURI = "felix:principal:"

// authFailureText logs and counts an authentication failure and returns the message for the client, which never
// includes the credential.
func (c *conn) authFailureText(err error) string {
	c.srv.metrics.authFailures.Inc()
	reason := "the server cannot check credentials now"
	if errcode.Of(err) == errcode.AuthenticationFailed {
		reason = err.Error()
		c.srv.peerLog.Info("authentication failed", zap.Stringer("remote", c.addr), zap.Error(err))
	} else {
		c.srv.peerLog.Error("credentials cannot be verified", zap.Stringer("remote", c.addr), zap.Error(err))
	}
	return "Felix: " + reason + ". The user name is the tenant; the password is the one configured for it, or a token."
}

var errPlain = errcode.New(errcode.AuthenticationFailed, "malformed PLAIN message")

// parsePlain parses "[authzid] NUL authcid NUL passwd" (RFC 4616). A non-empty authzid must equal authcid.
func parsePlain(token []byte) (user, password string, err error) {
	parts := bytes.Split(token, []byte{0})
	if len(parts) != 3 || len(parts[1]) == 0 || len(parts[2]) == 0 {
		return "", "", errPlain
	}
	if len(parts[0]) > 0 && !bytes.Equal(parts[0], parts[1]) {
		return "", "", errcode.New(errcode.AuthenticationFailed, "the authorization id differs from the username")
	}
	return string(parts[1]), string(parts[2]), nil
}

// errIllegalState closes a connection that sent another request in the middle of SASL authentication.
var errIllegalState = errors.New("request between SASL handshake and token")

// replyIllegalState rejects a request sent in the middle of SASL authentication. It responds with ILLEGAL_SASL_STATE
// if the response has an error field, and closes the connection.
func (c *call) replyIllegalState() {
	c.failure = errcode.IllegalSASLState
	code := errcode.IllegalSASLState.Kafka()
	if c.req == nil {
		c.skipResponse()
		c.conn.close(errIllegalState)
		return
	}
	resp := c.emptyResponse()
	if m, ok := resp.(*kmsg.MetadataResponse); ok { // no top-level error before version 13
		for _, requested := range c.req.(*kmsg.MetadataRequest).Topics {
			t := kmsg.NewMetadataResponseTopic()
			t.Topic, t.TopicID, t.ErrorCode = requested.Topic, requested.TopicID, code
			t.Partitions = []kmsg.MetadataResponseTopicPartition{}
			m.Topics = append(m.Topics, t)
		}
	}
	if top := reflect.ValueOf(resp).Elem().FieldByName("ErrorCode"); top.IsValid() && top.Kind() == reflect.Int16 {
		top.SetInt(int64(code))
	}
	c.replyThenClose(resp)
}

// Caller is the tenant, principal and permissions of a client. See broker.Caller.
type Caller = broker.Caller

// Identity is the result of verifying a credential.
type Identity struct {
	Caller Caller
	// Expires is when the credential expires, or zero if it never does. A connection that does not reauthenticate by
	// then is closed (KIP-368).
	Expires time.Time
	// CheckCertificate returns an AuthenticationFailed error if the client certificate does not belong to the
	// principal. It is called only on TLS connections with Options.BindCertificates. If it is nil, the certificate's
	// names are compared with the principal.
	CheckCertificate func(*x509.Certificate) error
}

// Verifier checks SASL credentials. Implementations are safe for concurrent use.
type Verifier interface {
	// VerifyPlain checks a SASL PLAIN user name and password. The user name is the tenant, and the server rejects an
	// identity for any other tenant. The returned Caller.Incarnation must be that of the tenant that the credential
	// was checked against.
	//
	// The text of an AuthenticationFailed error is sent to the client. Other errors are logged, and the client gets a
	// generic message. Errors must not contain the password.
	VerifyPlain(ctx context.Context, user, password string) (Identity, error)
}
