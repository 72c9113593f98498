package integration

import (
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestConnectTriesTheNextServerIfItsFirstChoiceDies(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dying, healthy := newFakeServer(t, "a"), newFakeServer(t, "b")
		dying.onRequest = func(*fakeStream, wire.Message) bool {
			dying.disconnect()
			return true
		}
		healthy.connect(func(cfg *client.Config) { cfg.Addrs = []string{dying.addr, healthy.addr} })
	})
}
