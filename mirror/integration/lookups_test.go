package integration

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
)

// resolveSlowly makes every lookup take as long as with a silent first name server. They fail while failing is set.
func resolveSlowly(t *testing.T) (failing *atomic.Bool) {
	failing = new(atomic.Bool)
	memnet.Of(t).SetResolver(func(ctx context.Context, host string) ([]string, error) {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(5 * time.Second):
		}
		if failing.Load() {
			return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
		}
		return []string{"127.0.0.1"}, nil
	})
	return failing
}

func byName(addr string) string { return strings.Replace(addr, "127.0.0.1", "source.example", 1) }

func TestMirrorWaitsForSlowLookupsAndReportsFailedOnes(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		failing, source := resolveSlowly(t), mirrortest.StartSource(t, "orders")
		source.AdvertisedHost = "source.example"
		source.Write("orders", "a", "b")
		m := startTarget(t, 1).create(byName(source.Addr), apitypes.MirrorSettings{})
		m.awaitEnd("orders", 2)

		failing.Store(true)
		source.Stop()
		source.Start()
		m.awaitError("orders", apitypes.Mirroring, "lookup source.example: no such host")
	})
}

func TestMirrorWaitsForSlowLookupOfRegistry(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		resolveSlowly(t)
		source, m := startTarget(t, 1), startTarget(t, 1)
		_, err := source.registry().CreateSchema(t.Context(), "orders-value", sr.Schema{Schema: `"int"`})
		testutil.Must(t, err)
		addrs := source.nodes[0].Addrs()
		m.create(byName(addrs.Kafka), apitypes.MirrorSettings{RegistryURL: new("http://" + byName(addrs.SchemaRegistry))})
		time.Sleep(time.Minute)
		if s := m.describe().Schemas; s.Versions != 1 {
			t.Errorf("the status is %+v", s)
		}
	})
}
