package controller

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

func TestFeedSendsLargeImageInChunks(t *testing.T) {
	b := metadata.NewBuilder(openController(t).Image())
	b.PutTenant(metadata.Tenant{Name: "large", DisplayName: strings.Repeat("x", 2*feedChunkBytes)})
	want := b.Build(100)
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork(t)
		for _, opts := range []Options{
			{Node: "a", Store: Draft(want)}, {Node: "b", Seeds: []Member{{ID: "a", Addr: peertest.Addr("a")}}},
		} {
			opts.Peers = network.Start(opts.Node)
			opts.RPC = rpc.NewEndpoint(opts.Node, opts.Peers)
			c, err := Open(t.Context(), opts)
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
