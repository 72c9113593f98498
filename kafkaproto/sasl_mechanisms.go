package kafkaproto

import (
	"bytes"
	"crypto/hmac"
	"crypto/subtle"
	"encoding/base64"
	"slices"
	"strings"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

const (
	mechanismPlain       = "PLAIN"
	mechanismOAuthBearer = "OAUTHBEARER"
)

// saslStep handles one message of a SASL exchange.
type saslStep func(message []byte) (saslResult, error)

// saslResult is the outcome of a step. The exchange continues if next is set, and has otherwise succeeded.
type saslResult struct {
	challenge []byte
	next      saslStep
	identity  Identity
}

var (
	errPlain       = errcode.New(errcode.AuthenticationFailed, "malformed PLAIN message")
	errSCRAM       = errcode.New(errcode.AuthenticationFailed, "malformed SCRAM message")
	errOAuthBearer = errcode.New(errcode.AuthenticationFailed, "malformed OAUTHBEARER message")
	errAuthzID     = errcode.New(errcode.AuthenticationFailed, "the authorization id differs from the username")
)

// mechanisms returns the names of the enabled SASL mechanisms.
func (l *Listener) mechanisms() (names []string) {
	if l.Verifier == nil {
		return nil
	}
	names = append(names, mechanismPlain)
	if l.SCRAM != nil {
		names = append(names, metadata.ScramSHA256.String(), metadata.ScramSHA512.String())
	}
	if l.VerifyToken != nil {
		names = append(names, mechanismOAuthBearer)
	}
	if l.Mechanisms != nil {
		names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(l.Mechanisms, name) })
	}
	return names
}

// firstStep starts an exchange for an enabled mechanism.
func (c *conn) firstStep(mechanism string) saslStep {
	for _, m := range metadata.Mechanisms {
		if m.String() == mechanism {
			return (&scramExchange{conn: c, mechanism: m}).challenge
		}
	}
	if mechanism == mechanismOAuthBearer {
		return c.verifyOAuthBearer
	}
	return c.verifyPlain
}

func (c *conn) verifyPlain(message []byte) (r saslResult, err error) {
	var password string
	if c.sasl.user, password, err = parsePlain(message); err != nil {
		return r, err
	}
	r.identity, err = c.listener.Verifier.VerifyPlain(c.srv.serving, c.addr, c.sasl.user, password)
	return r, err
}

// parsePlain parses "[authzid] NUL authcid NUL passwd" (RFC 4616). A non-empty authzid must equal authcid.
func parsePlain(token []byte) (user, password string, err error) {
	parts := bytes.SplitN(token, []byte{0}, 4)
	if len(parts) != 3 || len(parts[1]) == 0 || len(parts[2]) == 0 {
		return "", "", errPlain
	}
	if len(parts[0]) > 0 && !bytes.Equal(parts[0], parts[1]) {
		return "", "", errAuthzID
	}
	return string(parts[1]), string(parts[2]), nil
}

// verifyOAuthBearer implements RFC 7628. A rejected token gets an error challenge, and the exchange fails once the
// client has acknowledged it.
func (c *conn) verifyOAuthBearer(message []byte) (r saslResult, err error) {
	m, err := parseOAuthBearer(string(message))
	if err != nil {
		return r, err
	}
	claims, _ := auth.ParseUnverified(m.token) // only a Felix token names its principal
	c.sasl.user = claims.Principal
	id, rejection := c.listener.VerifyToken(c.srv.serving, m.tenant, m.token)
	switch principal := id.source().Principal; {
	case errcode.Of(rejection) == errcode.Overloaded:
		return r, rejection
	case rejection != nil:
	case m.authzID != "" && m.authzID != principal && metadata.UserPrefix+m.authzID != principal:
		return r, errAuthzID
	default:
		return saslResult{identity: id}, nil
	}
	c.recordSASLFailure(rejection) // the client may disconnect instead of acknowledging
	r.challenge = []byte(`{"status":"invalid_token"}`)
	r.next = func([]byte) (saslResult, error) { return saslResult{}, rejection }
	return r, nil //nolint:nilerr // RFC 7628 sends the error in the next step
}

// oauthBearerMessage is the client's first message. Only token is required.
type oauthBearerMessage struct{ authzID, tenant, token string }

// parseOAuthBearer parses "n,[a=authzid], 0x01 key=value 0x01 ... 0x01". It ignores extensions (KIP-342) other than
// tenant.
func parseOAuthBearer(message string) (m oauthBearerMessage, err error) {
	header, pairs, _ := strings.Cut(message, ",\x01")
	authzID, ok := strings.CutPrefix(header, "n,")
	m.authzID = strings.TrimPrefix(authzID, "a=")
	for pair := range strings.SplitSeq(pairs, "\x01") {
		if scheme, token, _ := strings.Cut(pair, " "); strings.EqualFold(scheme, "auth=Bearer") {
			m.token = strings.TrimSpace(token)
		} else if tenant, found := strings.CutPrefix(pair, "tenant="); found {
			m.tenant = tenant
		}
	}
	if !ok || !strings.HasSuffix(pairs, "\x01\x01") || m.token == "" {
		return m, errOAuthBearer
	}
	return m, nil
}

// scramExchange is the server side of RFC 5802. The library handles the first message. It cannot check the proof,
// because it supports one secret per user and rejects the nonce that librdkafka sends before version 2.6.1.
type scramExchange struct {
	conn                     *conn
	mechanism                metadata.Mechanism
	header                   string // the GS2 header of the client's first message
	clientFirst, serverFirst string // clientFirst excludes the header
}

func (e *scramExchange) challenge(message []byte) (r saslResult, err error) {
	c := e.conn
	server, err := access.Hash(e.mechanism).NewServer(func(user string) (scram.StoredCredentials, error) {
		(&call{srv: c.srv, conn: c}).syncMetadata() // the salt may just have changed through another node
		return scram.StoredCredentials{KeyFactors: c.listener.SCRAM.KeyFactors(user, e.mechanism)}, nil
	})
	if err != nil {
		return r, err
	}
	conversation, first := server.NewConversation(), string(message)
	parts := strings.SplitAfterN(first, ",", 3)
	if e.serverFirst, err = conversation.Step(first); err != nil || len(parts) < 3 {
		return r, errSCRAM
	}
	e.header, e.clientFirst, c.sasl.user = parts[0]+parts[1], parts[2], conversation.Username()
	if id := conversation.AuthzID(); id != "" && id != c.sasl.user {
		return r, errAuthzID
	}
	return saslResult{challenge: []byte(e.serverFirst), next: e.verify}, nil
}

func (e *scramExchange) verify(message []byte) (r saslResult, err error) {
	c, hash, b64 := e.conn, access.Hash(e.mechanism), base64.StdEncoding
	final, encoded, _ := strings.Cut(string(message), ",p=")
	proof, err := b64.DecodeString(encoded)
	nonce, _, _ := strings.Cut(strings.TrimPrefix(e.serverFirst, "r="), ",")
	echoed, bound := strings.CutPrefix(final, "c="+b64.EncodeToString([]byte(e.header))+",r=")
	echoed, _, _ = strings.Cut(echoed, ",")
	// Old librdkafka repeats its own nonce before the combined one.
	if err != nil || len(proof) != e.mechanism.KeyBytes() || !bound || !strings.HasSuffix(echoed, nonce) {
		return r, errSCRAM
	}
	sign := func(key []byte) []byte {
		mac := hmac.New(hash, key)
		_, _ = mac.Write([]byte(e.clientFirst + "," + e.serverFirst + "," + final)) // never fails
		return mac.Sum(nil)
	}
	var provenKey []byte
	proves := func(stored metadata.Credential) bool {
		clientKey, digest := sign(stored.StoredKey), hash()
		subtle.XORBytes(clientKey, clientKey, proof)
		_, _ = digest.Write(clientKey)
		if !hmac.Equal(digest.Sum(nil), stored.StoredKey) {
			return false
		}
		r.challenge, provenKey = b64.AppendEncode([]byte("v="), sign(stored.ServerKey)), clientKey
		return true
	}
	r.identity, err = c.listener.SCRAM.VerifyProof(c.srv.serving, c.addr, c.sasl.user, e.mechanism, proves)
	r.identity.credential.ClientKey = string(provenKey)
	return r, err
}
