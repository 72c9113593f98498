package network_test

import (
	"context"
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestSlowLookupDoesNotCountAgainstTheTimeToConnect(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		n := memnet.Of(t)
		n.SetResolver(func(ctx context.Context, _ string) ([]string, error) {
			return []string{"127.0.0.2"}, await.Sleep(ctx, 15*time.Second)
		})
		ln, err := n.Listen(t.Context(), "tcp", "127.0.0.2:80")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		c, err := network.Dial(t.Context(), n, "tcp", "db.example:80", time.Second)
		if err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
	})
}

func TestSilentNameServerGivesALookupError(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		memnet.Of(t).SetResolver(func(ctx context.Context, _ string) ([]string, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		start := time.Now()
		_, err := network.Dial(t.Context(), memnet.Of(t), "tcp", "db.example:80", time.Second)
		if took := time.Since(start); !network.IsLookupError(err) || took != network.LookupTimeout {
			t.Fatalf("got %v after %v", err, took)
		}
	})
}

func TestDialAnyPassesOverSilentAndClosedAddresses(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			switch addr {
			case "silent:80":
				<-ctx.Done()
				return nil, ctx.Err()
			case "closed:80":
				return nil, syscall.ECONNREFUSED
			}
			c, _ := net.Pipe()
			return c, nil
		}
		start := time.Now()
		_, err := network.DialAny(t.Context(), []string{"closed", "silent", "closed", "open"}, "80", dial)
		if took := time.Since(start); err != nil || took != 250*time.Millisecond {
			t.Fatalf("got %v after %v", err, took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err = network.DialAny(ctx, []string{"closed", "silent"}, "80", dial); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("got %v, want the error of the first address", err)
		}
	})
}
