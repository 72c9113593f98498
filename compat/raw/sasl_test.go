package raw_test

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{ID: "sasl.plain", What: "SASL/PLAIN with the right password, then Metadata", Want: "0, brokers listed"},
	Case{
		ID:   "sasl-failure.password",
		What: "SASL/PLAIN with a wrong password",
		Want: "SASL_AUTHENTICATION_FAILED (58) with an error message; closed",
	},
	Case{
		ID:   "sasl-failure.tenant",
		What: "SASL/PLAIN with an unknown user",
		Want: "SASL_AUTHENTICATION_FAILED (58) with an error message; closed",
	},
	Case{
		ID:   "sasl-failure.empty",
		What: "SASL/PLAIN with an empty password",
		Want: "SASL_AUTHENTICATION_FAILED (58) with an error message; closed",
	},
	Case{ID: "sasl.metadata", What: "Metadata before SASL on a SASL listener", Want: "closed, no bytes"},
	Case{
		ID:        "sasl.mechanism",
		What:      "SaslHandshake GSSAPI",
		Want:      "UNSUPPORTED_SASL_MECHANISM (33) [PLAIN SCRAM-SHA-256 SCRAM-SHA-512 OAUTHBEARER]; closed",
		WantKafka: "UNSUPPORTED_SASL_MECHANISM (33) [PLAIN]; closed",
		Why:       "Felix always offers all of its mechanisms; this Kafka broker enables one",
	},
	Case{
		ID:   "sasl.between",
		What: "Metadata between SaslHandshake and SaslAuthenticate",
		Want: "ILLEGAL_SASL_STATE (34) in its own response; closed",
	},
	Case{
		ID:   "sasl.v0",
		What: "SaslHandshake v0, then a bare token frame",
		Want: "succeeds, or UNSUPPORTED_SASL_MECHANISM (33) and closed",
	},
	Case{
		ID:        "sasl.idle",
		What:      "a connection that does not authenticate",
		Want:      "closed after the authentication timeout",
		OnlyFelix: "Kafka has no authentication timeout, only the idle limit of 10 minutes",
	},
	Case{
		ID:        "sasl.authenticate",
		What:      "SaslAuthenticate without a handshake",
		Want:      "ILLEGAL_SASL_STATE (34), closed",
		WantKafka: "closed",
		Why:       "Felix reports the error; Kafka closes the connection without responding",
	},
	Case{
		ID:   "sasl-failure.two-nuls",
		What: "PLAIN message without its two NULs",
		Want: "SASL_AUTHENTICATION_FAILED (58) with an error message; closed",
	},
	Case{
		ID:   "sasl-failure.authzid",
		What: "PLAIN with an authorization id of another user",
		Want: "SASL_AUTHENTICATION_FAILED (58) with an error message; closed",
	},
	Case{
		ID:   "sasl.again",
		What: "SaslHandshake after authentication on a connection without session lifetime",
		Want: "ILLEGAL_SASL_STATE (34); the connection stays open",
	},
	Case{ID: "tls.plaintext", What: "plaintext to a TLS listener", Want: "closed"},
	Case{ID: "tls.tls", What: "a TLS hello to a plaintext listener", Want: "closed, no bytes"},
	Case{ID: "tls.works", What: "TLS with the given certificate, then Metadata", Want: "0, brokers listed"},
	Case{ID: "frame-size.before-sasl", What: "length prefix of 1 MiB before SASL", Want: "closed, no bytes"},
	Case{ID: "frame-size.after-sasl", What: "length prefix of 100 MiB + 1 after SASL", Want: "closed, no bytes"},
	Case{
		ID:   "sasl.unauthenticated",
		What: "Produce and Fetch on a SASL listener before SASL",
		Want: "closed, no bytes; closed, no bytes",
	},
)

// closeWait is how long to wait for the server to close a connection. Kafka delays the close by 100 ms after a failed
// authentication.
const closeWait = 5 * time.Second

func saslAddr(t *testing.T) string { return secureAddr(t, harness.SASL) }
func tlsAddr(t *testing.T) string  { return secureAddr(t, harness.TLS) }

// handshake sends SaslHandshake.
func (c *client) handshake(version int16, mechanism string) *kmsg.SASLHandshakeResponse {
	c.t.Helper()
	req := kmsg.NewPtrSASLHandshakeRequest()
	req.Version, req.Mechanism = version, mechanism
	return do[*kmsg.SASLHandshakeResponse](c, req)
}

// authenticateRequest builds a SaslAuthenticate v2 request that carries message.
func authenticateRequest(message string) *kmsg.SASLAuthenticateRequest {
	req := kmsg.NewPtrSASLAuthenticateRequest()
	req.Version, req.SASLAuthBytes = 2, []byte(message)
	return req
}

// authenticate performs SASL/PLAIN authentication and fails the test on error.
func (c *client) authenticate(user, password string) {
	c.t.Helper()
	if resp := c.handshake(1, "PLAIN"); resp.ErrorCode != 0 {
		c.t.Fatalf("handshake: %s", codeName(resp.ErrorCode))
	}
	resp := do[*kmsg.SASLAuthenticateResponse](c, authenticateRequest("\x00"+user+"\x00"+password))
	if resp.ErrorCode != 0 {
		c.t.Fatalf("authenticate %s: %s %s", user, codeName(resp.ErrorCode), stringOrNull(resp.ErrorMessage))
	}
}

// dialSASL opens a connection and authenticates with SASL/PLAIN.
func dialSASL(t *testing.T, user, password string) *client {
	t.Helper()
	c := dialAddr(t, saslAddr(t))
	c.authenticate(user, password)
	return c
}

// formatBrokers describes whether a Metadata response succeeded and lists any brokers.
func formatBrokers(resp *kmsg.MetadataResponse) string {
	if len(resp.Brokers) == 0 || resp.ErrorCode != 0 {
		return fmt.Sprintf("%s, %d brokers", codeName(resp.ErrorCode), len(resp.Brokers))
	}
	return "0, brokers listed"
}

func TestSaslPlain(t *testing.T) {
	expect(t, "sasl.plain", formatBrokers(dialSASL(t, "acme", "acme-secret").metadata(12)))
}

// authFailure sends an invalid SASL/PLAIN message and describes the error and whether the connection was closed.
func authFailure(t *testing.T, message string) string {
	t.Helper()
	c := dialAddr(t, saslAddr(t))
	if resp := c.handshake(1, "PLAIN"); resp.ErrorCode != 0 {
		t.Fatalf("handshake: %s", codeName(resp.ErrorCode))
	}
	resp := do[*kmsg.SASLAuthenticateResponse](c, authenticateRequest(message))
	text := "without an error message"
	if len(stringOrNull(resp.ErrorMessage)) > 10 && resp.ErrorMessage != nil {
		text = "with an error message"
	}
	if strings.Contains(stringOrNull(resp.ErrorMessage), "secret") {
		text = "with the password in it"
	}
	state, _, _ := strings.Cut(c.Outcome(closeWait), ",")
	return fmt.Sprintf("%s %s; %s", codeName(resp.ErrorCode), text, state)
}

func TestWrongCredentials(t *testing.T) {
	expect(t, "sasl-failure.password", authFailure(t, "\x00acme\x00wrong-secret"))
	expect(t, "sasl-failure.tenant", authFailure(t, "\x00nobody\x00acme-secret"))
	expect(t, "sasl-failure.empty", authFailure(t, "\x00acme\x00"))
	expect(t, "sasl-failure.two-nuls", authFailure(t, "acme acme-secret"))
	expect(t, "sasl-failure.authzid", authFailure(t, "beta\x00acme\x00acme-secret"))
}

func TestOtherRequestsBeforeSasl(t *testing.T) {
	c := dialAddr(t, saslAddr(t))
	if _, err := c.Send(metadataRequest(12)); err != nil {
		t.Fatal(err)
	}
	expect(t, "sasl.metadata", c.Outcome(closeWait))

	c = dialAddr(t, saslAddr(t))
	resp := c.handshake(1, "GSSAPI")
	state, _, _ := strings.Cut(c.Outcome(closeWait), ",")
	expect(t, "sasl.mechanism", fmt.Sprintf("%s %v; %s", codeName(resp.ErrorCode), resp.SupportedMechanisms, state))

	c = dialAddr(t, saslAddr(t))
	c.handshake(1, "PLAIN")
	got := ""
	req := metadataRequest(12, "raw.some-topic")
	response, closed := c.try(req)
	if response == nil {
		got = closed
	} else {
		m := response.(*kmsg.MetadataResponse)
		code := m.ErrorCode
		if len(m.Topics) > 0 {
			code = m.Topics[0].ErrorCode
		}
		state, _, _ := strings.Cut(c.Outcome(closeWait), ",")
		got = fmt.Sprintf("%s in its own response; %s", codeName(code), state)
	}
	expect(t, "sasl.between", got)

	c = dialSASL(t, "acme", "acme-secret")
	again := c.handshake(1, "PLAIN")
	stays := "the connection stays open"
	if formatBrokers(c.metadata(12)) != "0, brokers listed" {
		stays = "the connection is not usable"
	}
	expect(t, "sasl.again", codeName(again.ErrorCode)+"; "+stays)
}

func TestHandshakeVersion0(t *testing.T) {
	c := dialAddr(t, saslAddr(t))
	resp := c.handshake(0, "PLAIN")
	got := codeName(resp.ErrorCode)
	switch resp.ErrorCode {
	case 0:
		if err := c.SendBytes(raw.Frame([]byte("\x00acme\x00acme-secret"))); err != nil {
			t.Fatal(err)
		}
		var size [4]byte
		_ = c.SetReadDeadline(time.Now().Add(raw.Timeout))
		if _, err := io.ReadFull(c, size[:]); err != nil {
			t.Fatalf("read response to a bare token: %v", err)
		}
		if n := binary.BigEndian.Uint32(size[:]); n != 0 {
			t.Fatalf("response to a bare token has %d bytes, want 0", n)
		}
		if formatBrokers(c.metadata(1)) == "0, brokers listed" {
			got = "succeeds, or UNSUPPORTED_SASL_MECHANISM (33) and closed"
		}
	case 33:
		if state, _, _ := strings.Cut(c.Outcome(closeWait), ","); state == "closed" {
			got = "succeeds, or UNSUPPORTED_SASL_MECHANISM (33) and closed"
		}
	}
	expect(t, "sasl.v0", got)
}

func TestAuthenticationTimeout(t *testing.T) {
	if skipUnlessFelix(t, "sasl.idle") {
		return
	}
	p := startFelix(t, harness.Options{Security: harness.SASL, FelixEnv: []string{"FELIX_KAFKA_AUTH_TIMEOUT_MS=500"}})
	begin := time.Now()
	outcome := dialAddr(t, p.Addr()).Outcome(closeWait)
	got := outcome
	if d := time.Since(begin); outcome == "closed, no bytes" && d >= 400*time.Millisecond && d < 3*time.Second {
		got = "closed after the authentication timeout"
	}
	expect(t, "sasl.idle", got)
}

func TestAuthenticateWithoutHandshake(t *testing.T) {
	c := dialAddr(t, saslAddr(t))
	resp, closed := c.try(authenticateRequest("\x00acme\x00acme-secret"))
	got, _, _ := strings.Cut(closed, ",")
	if resp != nil {
		state, _, _ := strings.Cut(c.Outcome(closeWait), ",")
		got = codeName(resp.(*kmsg.SASLAuthenticateResponse).ErrorCode) + ", " + state
	}
	expect(t, "sasl.authenticate", got)
}

func TestTLSAndPlaintextMismatch(t *testing.T) {
	addr := tlsAddr(t)
	c := dialAddr(t, addr)
	req := kmsg.NewPtrApiVersionsRequest()
	if _, err := c.Send(req); err != nil {
		t.Fatal(err)
	}
	state, _, _ := strings.Cut(c.Outcome(closeWait), ",") // a TLS alert may come before the close
	expect(t, "tls.plaintext", state)

	hello := dial(t)
	// This starts a TLS handshake record. Read as a frame length it is 0x16030102, far above the limit.
	if err := hello.SendBytes(append([]byte{0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3}, make([]byte, 500)...)); err != nil {
		t.Fatal(err)
	}
	expect(t, "tls.tls", hello.Outcome(closeWait))
	expect(t, "tls.works", formatBrokers(dialTLS(t, addr).metadata(12)))
}

func TestFrameLimitBeforeSASL(t *testing.T) {
	c := dialAddr(t, saslAddr(t))
	if err := c.SendBytes([]byte{0, 0x10, 0, 0, 0, 18, 0, 0}); err != nil {
		t.Fatal(err)
	}
	expect(t, "frame-size.before-sasl", c.Outcome(closeWait))
}

func TestFrameLimitAfterSASL(t *testing.T) {
	c := dialSASL(t, "acme", "acme-secret")
	if err := c.SendBytes(append(binary.BigEndian.AppendUint32(nil, frameLimit+1), 0, 3, 0, 9)); err != nil {
		t.Fatal(err)
	}
	expect(t, "frame-size.after-sasl", c.Outcome(closeWait))
}

func TestProduceAndFetchRequireAuthentication(t *testing.T) {
	var got []string
	for _, req := range []kmsg.Request{
		produceRequest(9, -1, "raw.some-topic", partitionData{0, valueBatch("a")}), fetchRequest("raw.some-topic", 0, 0),
	} {
		c := dialAddr(t, saslAddr(t))
		if _, err := c.Send(req); err != nil {
			t.Fatal(err)
		}
		got = append(got, c.Outcome(closeWait))
	}
	expect(t, "sasl.unauthenticated", strings.Join(got, "; "))
}

var _ net.Conn = (*client)(nil)
