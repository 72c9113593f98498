package kafkaproto

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
)

// SaslHandshake, versions 0 and 1: tokens follow as raw frames (v0) or in SaslAuthenticate (v1).
//
// SaslAuthenticate, versions 0 to 2:
//
//	1  session_lifetime_ms
//	2  flexible
//
// A session expires with its credential or after Options.MaxSessionLifetime. Clients that support KIP-368
// reauthenticate before then, and others are disconnected at their next request.
//
// As in Kafka, a failed authentication pauses the connection for 100 ms, then sends the error and closes it.

// failedAuthDelay slows down password guessing (Kafka: connection.failed.authentication.delay.ms).
const failedAuthDelay = 100 * time.Millisecond

// saslState is the state of a connection's latest SASL exchange.
type saslState struct {
	mechanism string
	step      saslStep // handles the next message; nil once the exchange is over
	raw       bool     // messages have no request header (SaslHandshake v0)
	user      string   // unverified
	audited   bool     // the exchange's failure was recorded
}

// inProgress reports whether an exchange awaits a message. The receiver may be nil.
func (s *saslState) inProgress() bool { return s != nil && s.step != nil }

// expectsRawToken reports whether the next frame is a SASL token without a request header. The receiver may be nil.
func (s *saslState) expectsRawToken() bool { return s.inProgress() && s.raw }

func handleSASLHandshake(c *call) {
	mechanism, id := c.req.(*kmsg.SASLHandshakeRequest).Mechanism, c.conn.identity.Load()
	resp := c.emptyResponse().(*kmsg.SASLHandshakeResponse)
	resp.SupportedMechanisms = c.conn.listener.mechanisms()
	switch {
	case c.conn.sasl.inProgress():
		c.replyIllegalState()
	case resp.SupportedMechanisms == nil, id != nil && id.Expires.IsZero(): // only an expiring session can be renewed
		resp.ErrorCode = c.kindCode(errcode.IllegalSASLState)
		c.reply(resp)
	case !slices.Contains(resp.SupportedMechanisms, mechanism):
		resp.ErrorCode = c.kindCode(errcode.UnsupportedSASLMechanism)
		c.replyThenClose(resp)
	default:
		step := c.conn.firstStep(mechanism)
		if previous := c.conn.sasl; previous != nil && previous.mechanism != mechanism {
			step = rejectMechanismChange
		}
		c.conn.sasl = &saslState{mechanism: mechanism, step: step, raw: c.version == 0}
		c.reply(resp)
	}
}

func rejectMechanismChange([]byte) (saslResult, error) {
	return saslResult{}, errcode.New(errcode.AuthenticationFailed, "the mechanism changed during reauthentication")
}

func handleSASLAuthenticate(c *call) {
	resp := c.emptyResponse().(*kmsg.SASLAuthenticateResponse)
	if !c.conn.sasl.inProgress() {
		text := "SaslAuthenticate requires a successful SaslHandshake"
		resp.ErrorCode, resp.ErrorMessage = c.kindCode(errcode.IllegalSASLState), &text
		if c.conn.authenticated {
			c.reply(resp)
			return
		}
		c.replyThenClose(resp)
		return
	}
	switch challenge, lifetime, err := c.conn.authenticate(c.req.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes); {
	case errcode.Of(err) == errcode.Overloaded: // clients would treat any error code as fatal
		c.abort()
	case err != nil:
		resp.ErrorCode, resp.ErrorMessage = c.kindCode(errcode.AuthenticationFailed), new(c.conn.sasl.failureText(err))
		c.replyThenClose(resp)
	default:
		resp.SASLAuthBytes, resp.SessionLifetimeMillis = challenge, lifetime.Milliseconds()
		c.reply(resp)
	}
}

// handleRawToken handles a token that follows SaslHandshake v0. A failure closes the connection without a response.
func (c *conn) handleRawToken(token []byte) {
	challenge, _, err := c.authenticate(token)
	if err != nil {
		c.close(err)
		return
	}
	r := newResponse()
	r.head = append(binary.BigEndian.AppendUint32(r.head, uint32(len(challenge))), challenge...)
	c.complete(c.newSlot(), r)
}

// authenticate runs the next step of the exchange. After the last one, it sets the connection's identity and returns
// the session's lifetime, or 0 if it never expires.
func (c *conn) authenticate(message []byte) (challenge []byte, lifetime time.Duration, err error) {
	var result saslResult
	// The limit on a request's size does not cover this if the connection is anonymous or is reauthenticating.
	if len(message) > maxUnauthenticatedBytes {
		err = errcode.New(errcode.AuthenticationFailed, "the SASL message is too large")
	} else if result, err = c.sasl.step(message); err == nil && result.next == nil {
		lifetime, err = c.startSession(result.identity)
	}
	c.sasl.step = result.next
	if err != nil {
		c.recordSASLFailure(err)
		_ = await.Sleep(c.srv.serving, failedAuthDelay)
		return nil, 0, err
	}
	return result.challenge, lifetime, nil
}

func (c *conn) startSession(id Identity) (lifetime time.Duration, err error) {
	who, now := id.source(), c.srv.opts.TokenNow()
	if tc, ok := c.nc.(*tls.Conn); ok && c.listener.BindCertificates &&
		who.CheckCertificate(tc.ConnectionState().PeerCertificates[0]) != nil {
		return 0, errcode.New(errcode.AuthenticationFailed, "the client certificate was issued to a different principal")
	}
	// A connection stays charged to its first owner, and its requests in flight were authorized for that principal.
	if old := c.identity.Load().source(); old.Tenant != "" &&
		(who.Tenant != old.Tenant || who.Principal != old.Principal || who.Incarnation != old.Incarnation) {
		return 0, errcode.New(errcode.AuthenticationFailed, "the principal changed during reauthentication")
	}
	if limit := c.srv.opts.MaxSessionLifetime; limit > 0 && (id.Expires.IsZero() || id.Expires.Sub(now) > limit) {
		id.Expires = now.Add(limit)
	}
	if !id.Expires.IsZero() {
		if lifetime = id.Expires.Sub(now); lifetime < time.Millisecond {
			return 0, errcode.New(errcode.AuthenticationFailed, "the token has expired")
		}
	}
	id.resolve(c.addr)
	if err := c.chargeTo(id.Caller.Owner()); err != nil {
		return 0, err
	}
	c.setIdentity(id)
	c.refreshIdentity() // Apply has missed any revocation since the verification
	return lifetime, nil
}

func (c *conn) recordSASLFailure(err error) {
	if !c.sasl.audited && !errors.Is(err, connlimit.ErrShareFull) {
		c.sasl.audited = true
		c.recordAuthFailure(c.sasl.user, err)
	}
}

// failureText returns the message for a client that failed to authenticate. It never includes the credential.
func (s *saslState) failureText(err error) string {
	reason, advice := "the server cannot check credentials now", "The user name is NAME or TENANT/NAME."
	if errcode.Of(err) == errcode.AuthenticationFailed {
		reason = errcode.ClientMessage(err)
	}
	switch s.mechanism {
	case mechanismPlain:
		advice += " The user name is the tenant if the password is a token."
	case mechanismOAuthBearer:
		advice = "Use a Felix token with the audience felix-broker, or a token of an identity provider that the tenant " +
			"trusts. The SASL extension tenant selects a tenant other than the default."
	}
	return "Felix: " + reason + ". " + advice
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
