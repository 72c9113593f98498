package controller

import (
	"crypto/ed25519"
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// formatKeys formats a tenant's keys as space-separated "seed number:state" pairs.
func formatKeys(m *metadata.Image, tenant string) string {
	var out []string
	for _, k := range m.Tenant(tenant).Keys {
		for n := range 20 {
			if metadata.KeyFromSeed(keySeed(n)).ID == k.ID {
				out = append(out, fmt.Sprintf("%d:%s", n, k.State))
			}
		}
	}
	return strings.Join(out, " ")
}

func TestSigningKeyRotation(t *testing.T) {
	s := newTestState(t)
	key := func(n int) metadata.NewSigningKey { return metadata.KeyFromSeed(keySeed(n)) }
	put := func(n int) metadata.Command { return metadata.PutSigningKey{Tenant: "t", Key: key(n)} }
	activate := func(n int) metadata.Command { return metadata.ActivateSigningKey{Tenant: "t", ID: key(n).ID} }
	retire := func(n int) metadata.Command { return metadata.RetireSigningKey{Tenant: "t", ID: key(n).ID} }
	for i, c := range []struct {
		cmd  metadata.Command
		kind errcode.Kind
		code string
		want string
	}{
		{metadata.CreateTenant{Name: "t", Key: key(0)}, errcode.OK, "", "0:current"},
		{metadata.CreateTenant{Name: "t", Key: key(9)}, errcode.OK, "", "0:current"},
		{put(1), errcode.OK, "", "0:current 1:staged"},
		{put(1), errcode.OK, "", "0:current 1:staged"},
		{put(0), errcode.OK, "", "0:current 1:staged"},
		{put(2), errcode.OK, "", "0:current 1:staged 2:staged"},
		{retire(0), errcode.PolicyViolation, metadata.ConflictSigningKey, "0:current 1:staged 2:staged"},
		{activate(2), errcode.OK, "", "2:current 0:previous 1:staged"},
		{activate(2), errcode.OK, "", "2:current 0:previous 1:staged"},
		{activate(7), errcode.ResourceNotFound, "", "2:current 0:previous 1:staged"},
		{retire(7), errcode.ResourceNotFound, "", "2:current 0:previous 1:staged"},
		{retire(0), errcode.OK, "", "2:current 1:staged"},
		{activate(1), errcode.OK, "", "1:current 2:previous"},
		{activate(2), errcode.OK, "", "2:current 1:previous"},
		{
			metadata.PutSigningKey{Tenant: "t", Key: metadata.NewSigningKey{ID: key(1).ID, Seed: keySeed(5)}},
			errcode.TopicExists, metadata.ConflictExists, "2:current 1:previous",
		},
		{
			metadata.PutSigningKey{Tenant: "t", Key: metadata.NewSigningKey{ID: "k", Seed: []byte("short")}},
			errcode.Internal, "", "2:current 1:previous",
		},
		{
			metadata.PutSigningKey{Tenant: "t", Key: metadata.NewSigningKey{Seed: keySeed(5)}},
			errcode.Internal, "",
			"2:current 1:previous",
		},
		{metadata.PutSigningKey{Tenant: "u", Key: key(5)}, errcode.ResourceNotFound, "", "2:current 1:previous"},
		{metadata.ActivateSigningKey{Tenant: "u", ID: key(1).ID}, errcode.ResourceNotFound, "", "2:current 1:previous"},
	} {
		res := s.applyNext(c.cmd)
		if errcode.Of(res.Err) != c.kind || conflictCode(res.Err) != c.code {
			t.Errorf("step %d: %v, want %v %s", i, res.Err, c.kind, c.code)
		}
		if got := formatKeys(s.image, "t"); got != c.want {
			t.Errorf("step %d: got %s, want %s", i, got, c.want)
		}
	}
	current, ok := s.image.Tenant("t").CurrentKey()
	if want := ed25519.NewKeyFromSeed(keySeed(2)).Public().(ed25519.PublicKey); !ok ||
		!want.Equal(ed25519.PublicKey(current.Public)) {
		t.Errorf("current key %v, %t", current, ok)
	}
	back, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || formatKeys(back, "t") != formatKeys(s.image, "t") {
		t.Errorf("after a snapshot: %v", err)
	}
	for n := 3; n < 3+metadata.MaxSigningKeys; n++ {
		res := s.applyNext(put(n))
		if full := n-3 >= metadata.MaxSigningKeys-2; full != (conflictCode(res.Err) == metadata.ConflictTooManyKeys) {
			t.Errorf("key %d: %v", n, res.Err)
		}
	}
}

// A tenant without keys gets its first signing key by staging and activating it.
func TestActivateFirstKey(t *testing.T) {
	s := newTestState(t)
	if _, ok := s.image.Tenant("default").CurrentKey(); ok {
		t.Fatal("tenant without keys has a current key")
	}
	k := metadata.KeyFromSeed(keySeed(0))
	s.applyNext(metadata.PutSigningKey{Tenant: "default", Key: k})
	if _, ok := s.image.Tenant("default").CurrentKey(); ok {
		t.Error("staged key became current without activation")
	}
	if res := s.applyNext(metadata.ActivateSigningKey{Tenant: "default", ID: k.ID}); res.Err != nil ||
		formatKeys(s.image, "default") != "0:current" {
		t.Errorf("%v: %s", res.Err, formatKeys(s.image, "default"))
	}
}

func TestSigningKeyIDLengthIsLimited(t *testing.T) {
	f := newTestFleet(t, 0, "")
	key := metadata.NewSigningKey{ID: strings.Repeat("k", maxKeyIDLength+1), Seed: keySeed(1)}
	f.reject(errcode.Internal, "signing key ID", metadata.PutSigningKey{Tenant: "default", Key: key})
	key.ID = key.ID[1:]
	f.run(errcode.OK, metadata.PutSigningKey{Tenant: "default", Key: key})
}
