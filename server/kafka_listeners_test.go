package server_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const listenerSecret = "a-long-enough-secret"

// dialOutside connects to a node's second listener.
func dialOutside(t *testing.T, s *servertest.Server) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(s.Addrs().KafkaListeners[len("SASL_PLAINTEXT://"):]),
		kgo.SASL(scram.Auth{User: "admin", Pass: listenerSecret}.AsSha256Mechanism()), kgo.ConnIdleTimeout(10*time.Minute),
		kgo.Dialer(memnet.Of(t).DialContext))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestNamedListenerAndRevocationSpanTheCluster(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		secret := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(secret, []byte(listenerSecret), 0o600); err != nil {
			t.Fatal(err)
		}
		c := servertest.StartCluster(t, 3, servertest.WithSetting("admin.secret_file", secret),
			servertest.WithSetting("kafka.listeners", "SASL_PLAINTEXT://127.0.0.1:0"))
		ctx, admin := t.Context(), kadm.NewClient(dialOutside(t, c.Nodes[0]))
		testutil.EventuallyWithin(t, time.Minute, "the topic exists", func() bool {
			_, err := admin.CreateTopic(ctx, 1, 1, nil, "orders")
			return err == nil || errors.Is(err, kerr.TopicAlreadyExists)
		})
		outside := map[string]bool{}
		var brokers []*kgo.Broker
		for _, s := range c.Nodes {
			outside[s.Addrs().KafkaListeners] = true
			brokers = append(brokers, dialOutside(t, s).SeedBrokers()[0])
		}
		seen := map[string]bool{}
		testutil.EventuallyWithin(t, time.Minute, "every API has returned an address", func() bool {
			for _, b := range brokers {
				visitBrokerAddrs(ctx, b, func(api, host string, port int32) {
					seen[api] = true
					if addr := net.JoinHostPort(host, fmt.Sprint(port)); !outside["SASL_PLAINTEXT://"+addr] {
						t.Errorf("%s returned %s, want one of %v", api, addr, outside)
					}
				})
			}
			return len(seen) == 4
		})

		for _, b := range brokers {
			testutil.EventuallyWithin(t, time.Minute, "the open connection is revoked", func() bool {
				// This fails once it has taken effect.
				_, _ = admin.AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: "admin", Mechanism: kadm.ScramSha256}}, nil)
				_, err := b.Request(ctx, kmsg.NewPtrMetadataRequest())
				return errors.Is(err, kerr.SaslAuthenticationFailed)
			})
		}
	})
}

// visitBrokerAddrs calls visit for each broker address that b returns.
func visitBrokerAddrs(ctx context.Context, b *kgo.Broker, visit func(api, host string, port int32)) {
	metadata, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}}).RequestWith(ctx, b)
	if err != nil {
		return
	}
	for _, n := range metadata.Brokers {
		visit("Metadata", n.Host, n.Port)
	}
	if resp, err := kmsg.NewPtrDescribeClusterRequest().RequestWith(ctx, b); err == nil {
		for _, n := range resp.Brokers {
			visit("DescribeCluster", n.Host, n.Port)
		}
	}
	find := kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"g"}}
	if resp, err := find.RequestWith(ctx, b); err == nil && resp.Coordinators[0].ErrorCode == 0 {
		visit("FindCoordinator", resp.Coordinators[0].Host, resp.Coordinators[0].Port)
	}
	fetch := kmsg.NewPtrFetchRequest()
	fetch.Topics = []kmsg.FetchRequestTopic{{
		TopicID: metadata.Topics[0].TopicID, Partitions: []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()},
	}}
	if resp, err := fetch.RequestWith(ctx, b); err == nil {
		for _, n := range resp.Brokers {
			visit("Fetch", n.Host, n.Port)
		}
	}
}
