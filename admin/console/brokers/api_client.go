package brokers

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"

	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/admin/kafka"
)

// The peer services that carry Kafka connections from other nodes.
const (
	ConsoleService = "console-kafka"
	// APIService accepts the tokens of the REST API, so only controllers may dial it.
	APIService = "api-kafka"
)

// Connect implements api.Options.Kafka.
func (c *Client) Connect(token string, from netip.Addr) (*kafka.Client, error) {
	conn, err := kgo.NewClient(
		kgo.SeedBrokers(console.KafkaSeed), kgo.ClientID("felix-api"), kgo.DisableClientMetrics(),
		kgo.RetryTimeout(3*time.Second), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) { return c.DialKafka(ctx, addr, from) }),
		kgo.SASL(oauth.Auth{Token: token}.AsMechanism()),
	)
	if err != nil {
		return nil, err
	}
	return kafka.New(conn), nil
}
