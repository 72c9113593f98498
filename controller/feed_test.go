package controller

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestFeedSendsLargeImageOverASlowLink(t *testing.T) {
	testutil.SlowWithRace(t)
	b := metadata.NewBuilder(openController(t).Image())
	b.PutTenant(metadata.Tenant{Name: "large", DisplayName: strings.Repeat("x", 5<<20)}) // takes 21 s
	want := b.Build(100)
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		for _, opts := range []Options{
			{Node: "a", Store: Draft(want)}, {Node: "b", Seeds: []Member{{ID: "a", Addr: peertest.Addr("a")}}},
		} {
			opts.Peers = network.Start(opts.Node, peertest.LimitRate(250_000))
			opts.RPC = rpc.NewEndpoint(opts.Node, opts.Peers)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c, err := Open(ctx, opts)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.Close() })
			if !bytes.Equal(EncodeSnapshot(c.Image()), EncodeSnapshot(want)) {
				t.Errorf("node %s has a different image", opts.Node)
			}
		}
	})
}

func TestFeedOmitsTheSecretsOfLogins(t *testing.T) {
	c := openController(t)
	b := metadata.NewBuilder(c.Image())
	b.PutLogin(&metadata.Login{Tenant: "default", Principal: "p", ID: "secret ID", Digest: []byte("secret digest")})
	b.PutLogin(&metadata.Login{
		Tenant: "default", Principal: "p", ID: "public", HasPublicID: true, Groups: []string{"devs"},
		Digest: []byte("secret digest"), Request: []byte("secret request"),
	})
	c.image.Store(b.Build(100))
	delta := (&feedServer{c: c}).next(t.Context(), nil, 0).delta
	if !bytes.Contains(delta, []byte("devs")) || bytes.Contains(delta, []byte("secret")) {
		t.Errorf("got %q, want a delta with only the groups of the public login", delta)
	}
	base := c.Image()
	b = metadata.NewBuilder(base)
	deleteLogins(b, "default", func(*metadata.Login) bool { return true })
	c.image.Store(b.Build(101))
	delta = (&feedServer{c: c}).next(t.Context(), base, 100).delta
	if !bytes.Contains(delta, []byte("public")) || bytes.Contains(delta, []byte("secret")) {
		t.Errorf("got %q, want a delta that removes only the public login", delta)
	}
}
