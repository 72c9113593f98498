package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestLookupDoesNotCountAgainstTimeout(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		n := memnet.Of(t)
		fake, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.ListenFn(func(protocol, _ string) (net.Listener, error) {
			return n.Listen(t.Context(), protocol, "127.0.0.1:9092")
		}))
		testutil.Must(t, err)
		defer fake.Close()
		n.SetResolver(func(_ context.Context, host string) ([]string, error) {
			if time.Sleep(5 * time.Second); host == "unknown" {
				return nil, errors.New("no such host")
			}
			return []string{"127.0.0.1"}, nil
		})
		connect := func(brokers string) error {
			a := &cli.App{
				Proc: cli.Process{Out: io.Discard, Err: io.Discard}, Settings: cli.Settings{Brokers: brokers, Timeout: time.Second},
			}
			err := WithClient(memnet.Context(t), a, func(ctx context.Context, _ *kafka.Client) error { return ctx.Err() })
			return a.ExplainError(t.Context(), err)
		}
		testutil.Must(t, connect("a:9092,b:9092,c:9092"))
		if err := connect("unknown:9092"); err == nil || !strings.Contains(err.Error(), "lookup unknown: no such host") {
			t.Errorf("got %v, want the failed lookup", err)
		}
	})
}

func TestSilentBrokerDoesNotUseUpTheTimeout(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		n, port := memnet.Of(t), 9091
		fake, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.ListenFn(func(protocol, _ string) (net.Listener, error) {
			port++
			ln, err := n.Listen(t.Context(), protocol, fmt.Sprint("127.0.0.1:", port))
			if port == 9092 {
				ln = silentListener{ln}
			}
			return ln, err
		}))
		testutil.Must(t, err)
		defer fake.Close()
		for _, brokers := range []string{"127.0.0.1:9093", "127.0.0.1:9092,127.0.0.1:9093"} {
			a := &cli.App{Settings: cli.Settings{Brokers: brokers, Timeout: 10 * time.Second}}
			testutil.Must(t, WithClient(memnet.Context(t), a, func(ctx context.Context, c *kafka.Client) (err error) {
				for i := 0; i < 4 && err == nil; i++ { // each request goes to the next broker
					_, err = c.Request(ctx, kmsg.NewPtrMetadataRequest())
				}
				return err
			}))
		}
	})
}

// silentListener accepts connections, but never passes them to its server.
type silentListener struct{ net.Listener }

func (l silentListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		go io.Copy(io.Discard, conn)
	}
}
