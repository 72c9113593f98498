package kafkaproto

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"net/netip"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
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
