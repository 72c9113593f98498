package kafkaproto

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/metadata"
)

// oneCredential gives every user the same credential.
type oneCredential struct{ stored scram.StoredCredentials }

func (f oneCredential) KeyFactors(string, metadata.Mechanism) scram.KeyFactors {
	return f.stored.KeyFactors
}

func (f oneCredential) VerifyProof(
	_ context.Context, _ netip.Addr, _ string, _ metadata.Mechanism, proves func(metadata.Credential) bool,
) (Identity, error) {
	if !proves(metadata.Credential{StoredKey: f.stored.StoredKey, ServerKey: f.stored.ServerKey}) {
		return Identity{}, access.ErrBadCredentials
	}
	return Identity{Caller: Caller{Tenant: testTenant, Principal: "p"}}, nil
}

var saslSeeds = []string{
	"\x00u\x00p", "n,,n=u,r=x", "n,a=u,\x01auth=Bearer t\x01tenant=t\x01\x01",
	"c=,r=x,p=" + base64.StdEncoding.EncodeToString(make([]byte, 32)),
}

// wantSASLRejected passes an arbitrary message to every SASL parser.
func wantSASLRejected(t *testing.T, message []byte) {
	t.Helper()
	_, _, _ = parsePlain(message)
	_, _ = parseOAuthBearer(string(message))
	c := &conn{srv: new(Server), sasl: new(saslState), listener: &Listener{SCRAM: oneCredential{}}}
	e := scramExchange{conn: c, mechanism: metadata.ScramSHA256}
	if _, err := e.verify(message); err == nil {
		t.Error("a proof was accepted without the password")
	}
	if r, err := e.challenge(message); err == nil && r.next == nil {
		t.Error("SCRAM succeeded after one message")
	}
}

func TestSCRAMExchange(t *testing.T) {
	user, err := scram.SHA256.NewClient("p", "secret", "")
	if err != nil {
		t.Fatal(err)
	}
	stored, err := user.GetStoredCredentialsWithError(scram.KeyFactors{Salt: "salt", Iters: 4096})
	if err != nil {
		t.Fatal(err)
	}
	h := newHarness(t, func(o *Options) {
		o.Verifier, o.SCRAM, o.MaxSessionLifetime = fakeVerifier{}, oneCredential{stored}, time.Hour
	})
	c, conversation := h.dial(), user.NewConversation()
	handshake(c, 0, "SCRAM-SHA-256")
	var sent []string
	for message, _ := conversation.Step(""); !conversation.Done(); {
		sent = append(sent, message)
		c.write(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
		if message, err = conversation.Step(string(c.readFrame())); err != nil {
			t.Fatal(err)
		}
	}
	c.roundTrip(kmsg.NewPtrMetadataRequest())
	handshake(c, 1, "PLAIN")
	if resp := authenticate(c, 1, "\x00t1\x00secret"); resp.ErrorCode != 58 {
		t.Errorf("reauthentication with another mechanism: %+v", resp)
	}
	c.wantClosed()

	begin := func() *client {
		c := h.dial()
		handshake(c, 1, "SCRAM-SHA-256")
		wantCode(t, "first message", authenticate(c, 1, sent[0]).ErrorCode, errcode.OK)
		return c
	}
	c = begin()
	wantCode(t, "replayed proof", authenticate(c, 1, sent[1]).ErrorCode, errcode.AuthenticationFailed)
	c.wantClosed()
	c = begin()
	early := c.roundTrip(newMetadataRequest(13)).(*kmsg.MetadataResponse)
	wantCode(t, "request before proof", early.ErrorCode, errcode.IllegalSASLState)
	c.wantClosed()
}

func TestListenerOffersOnlyEnabledMechanisms(t *testing.T) {
	for _, tc := range []struct {
		name    string
		enabled []string
		want    []string
		plain   errcode.Kind
	}{
		{"all", nil, []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"}, errcode.OK},
		{"one", []string{"SCRAM-SHA-512"}, []string{"SCRAM-SHA-512"}, errcode.UnsupportedSASLMechanism},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			h := newHarness(t, func(o *Options) {
				o.Verifier, o.SCRAM, o.VerifyToken, o.Mechanisms = fakeVerifier{}, oneCredential{}, verifyFakeToken, tc.enabled
			})
			resp := handshake(h.dial(), 1, "PLAIN")
			wantCode(t, "PLAIN", resp.ErrorCode, tc.plain)
			if !slices.Equal(resp.SupportedMechanisms, tc.want) {
				t.Errorf("offered %q, want %q", resp.SupportedMechanisms, tc.want)
			}
		})
	}
}

func TestPlainAuthorizationIDMustBeTheUser(t *testing.T) {
	for authzID, want := range map[string]error{"": nil, "app": nil, "admin": errAuthzID} {
		if _, _, err := parsePlain([]byte(authzID + "\x00app\x00secret")); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", authzID, err, want)
		}
	}
}

// verifyFakeToken accepts the token "good" for the user app of any tenant. It cannot check the token "unreachable".
func verifyFakeToken(_ context.Context, tenant, token string) (Identity, error) {
	switch token {
	case "good":
		return Identity{Caller: Caller{Tenant: cmp.Or(tenant, testTenant), Principal: "user:app"}}, nil
	case "unreachable":
		return Identity{}, errcode.New(errcode.Overloaded, "the provider is unreachable")
	default:
		return Identity{}, errcode.New(errcode.AuthenticationFailed, "the token is not valid")
	}
}

// beginOAuthBearer returns a connection that has selected OAUTHBEARER.
func beginOAuthBearer(t *testing.T) (h *harness, c *client, trail *auditTrail) {
	t.Helper()
	h = newHarness(t, func(o *Options) { o.Verifier, o.VerifyToken, trail = fakeVerifier{}, verifyFakeToken, recordAudit(o) })
	c = h.dial()
	wantCode(t, "handshake", handshake(c, 1, "OAUTHBEARER").ErrorCode, errcode.OK)
	return h, c, trail
}

// The messages have the syntax of RFC 7628, section 3.1.
func TestOAuthBearerMessages(t *testing.T) {
	const rejected = ""
	for _, tc := range []struct{ name, message, tenant string }{
		{"token", "n,,\x01auth=Bearer good\x01\x01", testTenant},
		{"scheme in lower case", "n,,\x01auth=bearer good\x01\x01", testTenant},
		{"tenant", "n,,\x01auth=Bearer good\x01tenant=t2\x01\x01", "t2"},
		{"other extension", "n,,\x01auth=Bearer good\x01traceId=t2\x01\x01", testTenant},
		{"authorization ID is the user", "n,a=app,\x01auth=Bearer good\x01\x01", testTenant},
		{"authorization ID is the principal", "n,a=user:app,\x01auth=Bearer good\x01\x01", testTenant},
		{"authorization ID is another user", "n,a=admin,\x01auth=Bearer good\x01\x01", rejected},
		{"no channel binding flag", ",\x01auth=Bearer good\x01\x01", rejected},
		{"no terminator", "n,,\x01auth=Bearer good\x01", rejected},
		{"no token", "n,,\x01auth=Bearer \x01\x01", rejected},
		{"other scheme", "n,,\x01auth=Basic good\x01\x01", rejected},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			h, c, _ := beginOAuthBearer(t)
			resp := authenticate(c, 2, tc.message)
			if tc.tenant == rejected {
				wantCode(t, "authenticate", resp.ErrorCode, errcode.AuthenticationFailed)
				c.wantClosed()
				return
			}
			wantCode(t, "authenticate", resp.ErrorCode, errcode.OK)
			if got := h.onlyCaller(); got.Tenant != tc.tenant || got.Principal != "user:app" {
				t.Errorf("authenticated as %+v, want user:app in %s", got, tc.tenant)
			}
		})
	}
}

// As RFC 7628 requires, the exchange fails only after the client has acknowledged an error challenge.
func TestRejectedBearerTokenIsChallengedAndAuditedOnce(t *testing.T) {
	for name, reply := range map[string]string{
		"acknowledgement": "\x01", "another token": "n,,\x01auth=Bearer good\x01\x01",
	} {
		memnet.Run(t, name, func(t *testing.T) {
			_, c, trail := beginOAuthBearer(t)
			resp := authenticate(c, 2, "n,,\x01auth=Bearer bad\x01\x01")
			if resp.ErrorCode != 0 || string(resp.SASLAuthBytes) != `{"status":"invalid_token"}` {
				t.Fatalf("got %+v, want an error challenge", resp)
			}
			trail.want(t, "authentication failed:") // a client need not reply
			wantCode(t, "reply", authenticate(c, 2, reply).ErrorCode, errcode.AuthenticationFailed)
			c.wantClosed()
			trail.want(t)
		})
	}
}

// Clients retry after a closed connection, but not after an error.
func TestBearerTokenThatCannotBeCheckedClosesTheConnection(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, c, _ := beginOAuthBearer(t)
		c.send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("n,,\x01auth=Bearer unreachable\x01\x01")})
		c.wantClosed()
	})
}

func TestSCRAMAuthorizationIDMustBeTheUser(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newHarness(t, func(o *Options) { o.Verifier, o.SCRAM = fakeVerifier{}, oneCredential{} })
		for header, want := range map[string]errcode.Kind{
			"n,,": errcode.OK, "n,a=app,": errcode.OK, "n,a=admin,": errcode.AuthenticationFailed,
		} {
			c := h.dial()
			handshake(c, 1, "SCRAM-SHA-256")
			wantCode(t, header, authenticate(c, 2, header+"n=app,r=nonce").ErrorCode, want)
		}
	})
}

// The password may just have been set through another node.
func TestSCRAMChallengeHasTheLatestSalt(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		credential := &oneCredential{scram.StoredCredentials{KeyFactors: scram.KeyFactors{Salt: "old", Iters: 4096}}}
		c := newHarness(t, func(o *Options) {
			o.Verifier, o.SCRAM = fakeVerifier{}, credential
			o.SyncMetadata = func(context.Context) error { credential.stored.Salt = "new"; return nil }
		}).dial()
		handshake(c, 1, "SCRAM-SHA-256")
		want := ",s=" + base64.StdEncoding.EncodeToString([]byte("new")) + ",i=4096"
		if got := string(authenticate(c, 2, "n,,n=app,r=nonce").SASLAuthBytes); !strings.HasSuffix(got, want) {
			t.Errorf("challenge %q does not end with %q", got, want)
		}
	})
}

// Each final message is signed as RFC 5802 describes, so only the named part of it can cause a rejection.
func TestSCRAMFinalMessageIsVerified(t *testing.T) {
	const (
		clientFirst = "n=app,r=own"
		valid       = "c=biws,r=NONCE" // "biws" is the header "n,," in base64
		ok, failed  = errcode.OK, errcode.AuthenticationFailed
	)
	key, otherKey := bytes.Repeat([]byte{1}, sha256.Size), bytes.Repeat([]byte{2}, sha256.Size)
	for _, tc := range []struct {
		name, final string
		key, extra  []byte // extra follows the proof
		want        errcode.Kind
	}{
		{"valid", valid, key, nil, ok},
		{"extension", valid + ",x=y", key, nil, ok},
		{"nonce of old librdkafka", "c=biws,r=ownNONCE", key, nil, ok},
		{"other password", valid, otherKey, nil, failed},
		{"only the client's nonce", "c=biws,r=own", key, nil, failed},
		{"other header", "c=eSws,r=NONCE", key, nil, failed},
		{"no header", "r=NONCE", key, nil, failed},
		{"long proof", valid, key, []byte{0}, failed},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			storedKey := sha256.Sum256(key)
			h := newHarness(t, func(o *Options) {
				o.Verifier, o.SCRAM = fakeVerifier{}, oneCredential{scram.StoredCredentials{StoredKey: storedKey[:]}}
			})
			c := h.dial()
			handshake(c, 1, "SCRAM-SHA-256")
			serverFirst := string(authenticate(c, 2, "n,,"+clientFirst).SASLAuthBytes)
			nonce, _, _ := strings.Cut(strings.TrimPrefix(serverFirst, "r="), ",")
			final := strings.Replace(tc.final, "NONCE", nonce, 1)
			mac := hmac.New(sha256.New, storedKey[:])
			mac.Write([]byte(clientFirst + "," + serverFirst + "," + final))
			proof := mac.Sum(nil)
			subtle.XORBytes(proof, proof, tc.key)

			resp := authenticate(c, 2, final+",p="+base64.StdEncoding.EncodeToString(append(proof, tc.extra...)))
			wantCode(t, "final message", resp.ErrorCode, tc.want)
			if tc.want != ok {
				c.wantClosed()
			} else if h.onlyCaller().Credential.ClientKey != string(key) {
				t.Error("a controller could not verify the connection's key")
			}
		})
	}
}
