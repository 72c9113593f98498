package kafkaproto

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// deleteTenant deletes a tenant and its topics. If recreate is true, it then creates a new tenant and topics with the
// same names.
func (n *fakeBackend) deleteTenant(name string, recreate bool) *metadata.Image {
	n.mu.Lock()
	var topics []string
	b := metadata.NewBuilder(n.image)
	n.image.TopicsOf(name, func(t *metadata.Topic) bool {
		topics = append(topics, t.Name)
		b.DeleteTopic(t)
		return true
	})
	b.DeleteTenant(name)
	version := n.image.Version() + 1
	b.SetLastTenantDeletion(version)
	if recreate {
		b.PutTenant(metadata.Tenant{Name: name, Incarnation: version})
	}
	n.image = b.Build(version)
	n.mu.Unlock()
	if recreate {
		for _, topic := range topics {
			n.addTopic("default", topic, 1)
		}
	}
	return n.Image()
}

// imageVerifier accepts any password for a tenant that exists in the backend's metadata.
type imageVerifier struct{ backend atomic.Pointer[fakeBackend] }

// newSASLHarness returns a harness whose clients authenticate with an imageVerifier.
func newSASLHarness(t *testing.T, change func(*Options)) *harness {
	t.Helper()
	v := new(imageVerifier)
	h := newHarness(t, func(o *Options) {
		o.Verifier = v
		if change != nil {
			change(o)
		}
	})
	v.backend.Store(h.backend)
	return h
}

func (v *imageVerifier) VerifyPlain(_ context.Context, _ netip.Addr, user, _ string) (Identity, error) {
	t := v.backend.Load().Image().Tenant(user)
	if t == nil {
		return Identity{}, errcode.New(errcode.AuthenticationFailed, "there is no such tenant")
	}
	return Identity{Caller: Caller{Tenant: user, Principal: "p", Incarnation: t.Incarnation}}, nil
}

// Deleting a tenant closes its connections even if the name is reused. A new request detects the deletion itself;
// waiting and idle connections are closed by Apply.
func TestDeletingTenantClosesConnections(t *testing.T) {
	for name, recreate := range map[string]bool{"deleted": false, "recreated": true} {
		t.Run(name, func(t *testing.T) {
			h := newSASLHarness(t, nil)
			topic := h.backend.addTopic("default", "t", 1)
			active, waiting, idle, other := h.dial(), h.dial(), h.dial(), h.dial()
			for _, c := range []*client{active, waiting, idle} {
				c.authenticateAs(testTenant)
			}
			other.authenticateAs("t2")
			req := newFetchRequest("t", 0)
			req.MaxWaitMillis = 30_000
			waiting.send(req)
			testutil.Eventually(t, "the fetch waits", func() bool { return h.backend.shard(topic, 0).numWaiters() > 0 })

			img := h.backend.deleteTenant(testTenant, recreate)
			active.send(newFetchRequest("t", 0))
			active.wantClosed()
			h.srv.Apply(img)
			waiting.wantClosed()
			idle.wantClosed()
			if resp := other.roundTrip(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse); len(resp.Brokers) == 0 {
				t.Error("another tenant's connection was affected")
			}

			c := h.dial()
			handshake(c, 1, "PLAIN")
			resp := authenticate(c, 2, "\x00"+testTenant+"\x00secret")
			if want := map[bool]int16{false: errcode.AuthenticationFailed.Kafka(), true: 0}[recreate]; resp.ErrorCode != want {
				t.Fatalf("authentication after the deletion: code %d, want %d", resp.ErrorCode, want)
			}
			if recreate {
				if p := c.roundTrip(newFetchRequest("t", 0)).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 {
					t.Errorf("in the new tenant: %+v", p)
				}
			}
		})
	}
}

// A connection of a deleted tenant must not write to a new tenant with the same name.
func TestStaleConnectionCannotWriteToRecreatedTenant(t *testing.T) {
	h := newSASLHarness(t, nil)
	h.backend.addTopic("default", "t", 1)
	oneRecord = makeBatch(t, 1, []byte("x"))
	c := h.dial()
	c.authenticateAs(testTenant)
	if code := produceSummary(c, newProduceRequest("t", 0, oneRecord)); code != "0@0" {
		t.Fatalf("produced: %s", code)
	}
	img := h.backend.deleteTenant(testTenant, true)
	req := newProduceRequest("t", 0, slices.Clone(oneRecord))
	c.write(encode(req, 99))
	c.wantClosed()
	if s := h.backend.shard(img.Topic(testTenant, "default", "t"), 0); s.Bounds().HighWatermark != 0 {
		t.Errorf("the new tenant's topic has records: %+v", s.Bounds())
	}
}

func TestAnonymousClientReconnectsToRecreatedTenant(t *testing.T) {
	h := newHarness(t, nil)
	h.backend.addTopic("default", "t", 1)
	c := h.dial()
	c.roundTrip(newFetchRequest("t", 0))
	h.srv.Apply(h.backend.deleteTenant(testTenant, true))
	c.wantClosed()
	if p := h.dial().roundTrip(newFetchRequest("t", 0)).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 {
		t.Errorf("got %+v", p)
	}
}

func TestGroupKeyIncludesTenantIncarnation(t *testing.T) {
	fake := newFakeGroups()
	h := newSASLHarness(t, func(o *Options) { o.Groups = fake })
	img := h.backend.deleteTenant(testTenant, true)
	c := h.dial()
	c.authenticateAs(testTenant)
	req := withVersion(kmsg.NewPtrHeartbeatRequest(), 4)
	req.Group = "g"
	c.roundTrip(req)
	want := groups.Key{Tenant: testTenant, Incarnation: img.LastTenantDeletion(), Group: "g"}
	if requested := loadField(fake, &fake.requested); len(requested) != 1 || requested[0] != want {
		t.Errorf("coordinator received keys %+v, want %+v", requested, want)
	}
}

func TestApplyLeavesUnauthenticatedConnectionsOpen(t *testing.T) {
	h := newSASLHarness(t, nil)
	c := h.dial()
	c.roundTrip(kmsg.NewPtrApiVersionsRequest())
	h.srv.Apply(h.backend.deleteTenant("t2", false))
	c.authenticateAs(testTenant)
}
