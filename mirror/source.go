package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/connector"
)

const (
	connectTimeout = connector.Timeout
	// requestTimeout limits the time without progress of a request to the source.
	requestTimeout = 30 * time.Second
	// checkTimeout limits the time without progress of Service.Check.
	checkTimeout = 8 * time.Second
	// maxRetriedDial is the longest failed dial that a request retries. Slower ones would use up its time, and the
	// timeout would hide their cause.
	maxRetriedDial = time.Second
	// maxControlBytes limits every response other than that of a fetch.
	maxControlBytes = 16 << 20

	// The versions of Kafka 2.1, which added the leader epoch to both requests (KIP-320).
	minFetchVersion    = 9
	minMetadataVersion = 7
	// Fetch identifies topics by ID from version 13 (KIP-516).
	fetchByNameVersion = 12
	fetchByIDVersion   = 13
)

// source connects to the source of one mirror. It is safe for concurrent use.
type source struct {
	addrs     []string
	clusterID string // empty until the first contact
	connector *connector.Connector
	// clock measures the timeouts of requests. It stops during lookups, and during transfers other than a fetcher's.
	clock *pace.Clock
}

// newSource validates the settings of m. It does not connect.
func (s *Service) newSource(m *metadata.Mirror, clock *pace.Clock) (*source, error) {
	c, err := connector.New(m.Source, connector.Options{Dialer: s.dialer, Clock: clock})
	return &source{addrs: m.Source.Addrs, clusterID: m.ClusterID, connector: c, clock: clock}, err
}

func (s *source) isRedpanda() bool { return strings.HasPrefix(s.clusterID, "redpanda.") }

// newKafkaClient returns a client with the source's credentials. extra takes precedence over the other options.
func (s *source) newKafkaClient(addrs []string, extra ...kgo.Opt) (*kgo.Client, error) {
	oldest := new(kversion.Versions)
	oldest.SetMaxKeyVersion(kmsg.Fetch.Int16(), minFetchVersion)
	oldest.SetMaxKeyVersion(kmsg.Metadata.Int16(), minMetadataVersion)
	opts := []kgo.Opt{
		kgo.SeedBrokers(addrs...), kgo.ClientID("felix-mirror"), kgo.DisableClientMetrics(),
		kgo.MinVersions(oldest), kgo.RequestTimeoutOverhead(requestTimeout), kgo.RequestRetries(2),
		kgo.FetchMaxBytes(maxControlBytes), kgo.BrokerMaxReadBytes(maxControlBytes), // kgo compares the two
	}
	return kgo.NewClient(slices.Concat(opts, s.connector.ClientOptions(), extra)...)
}

// identify returns the cluster ID and the brokers that the broker at addr reports. It fails if the ID is not the
// source's.
func (s *source) identify(ctx context.Context, addr string, extra ...kgo.Opt) (*kmsg.MetadataResponse, error) {
	c, err := s.newKafkaClient([]string{addr}, extra...)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	ctx, cancel := s.clock.WithTimeout(ctx, connectTimeout)
	defer cancel()
	started := time.Now()
	broker := retrier{c.SeedBrokers()[0], s.connector}
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, broker)
	if err != nil {
		explained := &connectError{text: s.connector.Explain(addr, err)}
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" && time.Since(started) < maxRetriedDial {
			explained.dialErr = op
		}
		return nil, explained
	}
	return resp, s.checkCluster(addr, resp)
}

func (s *source) checkCluster(addr string, resp *kmsg.MetadataResponse) error {
	switch {
	case resp.ClusterID == nil || *resp.ClusterID == "" || len(resp.Brokers) == 0:
		// A broker that has just started may not know its cluster yet. It would report every topic as missing.
		return &connectError{text: addr + " reports no cluster ID or no brokers"}
	case s.clusterID != "" && *resp.ClusterID != s.clusterID:
		return suspectf("%s belongs to another cluster (%.64q), and not to the source (%s)", addr,
			*resp.ClusterID, s.clusterID)
	}
	return nil
}

// client is a Kafka client that connects only to brokers of the source. It is safe for concurrent use.
type client struct {
	*kgo.Client
	source *source
	clock  *pace.Clock              // stops during the transfers of this client
	latest atomic.Pointer[net.Conn] // identifies the newest connection
}

// connect returns a client that starts from addrs. It does no I/O. The caller must close the client.
func (s *source) connect(addrs []string, transfers *pace.Clock, extra ...kgo.Opt) (_ *client, err error) {
	c := &client{source: s, clock: transfers}
	c.Client, err = s.newKafkaClient(addrs, append(extra, kgo.Dialer(c.dial))...)
	return c, err
}

// Request is like that of kgo.Client, with the retries of connector.Connector.Retry.
func (c *client) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return retrier{c.Client, c.source.connector}.Request(ctx, req)
}

// retrier sends requests through connector.Connector.Retry.
type retrier struct {
	to        kmsg.Requestor
	connector *connector.Connector
}

func (r retrier) Request(ctx context.Context, req kmsg.Request) (resp kmsg.Response, _ error) {
	err := r.connector.Retry(ctx, func() (err error) {
		resp, err = r.to.Request(ctx, req)
		return err
	})
	return resp, err
}

// dial checks the cluster at addr first. The address may have passed to another cluster since the last connection, or
// the source may advertise one that means another machine here, such as localhost.
func (c *client) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	var checked atomic.Pointer[string] // the IP address that has responded, which saves a second lookup
	_, err := c.source.identify(ctx, addr, kgo.Dialer(func(ctx context.Context, protocol, addr string) (net.Conn, error) {
		conn, err := c.source.connector.Dial(ctx, protocol, addr)
		if err == nil {
			checked.Store(new(conn.RemoteAddr().String()))
		}
		return conn, err
	}))
	if err != nil {
		return nil, err
	}
	conn, err := c.source.connector.DialAt(ctx, addr, *checked.Load(), c.clock)
	if err != nil {
		return nil, explain(addr, err)
	}
	c.latest.Store(&conn)
	return conn, nil
}

// metadata describes the named topics, or all of them if names is nil. It never creates one.
func (c *client) metadata(ctx context.Context, names []string) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, explain("the source", err)
	}
	return resp, c.source.checkCluster("a broker", resp)
}

// versions returns the newest version of each request that a broker of the source supports.
func (c *client) versions(ctx context.Context) (*kversion.Versions, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "felix-mirror", "1"
	resp, err := req.RequestWith(ctx, c)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, explain("the source", err)
	}
	return kversion.FromApiVersionsResponse(resp), nil
}

// confirmCluster returns nil if a broker responds with the cluster ID of the source. c may be nil.
func (c *client) confirmCluster(ctx context.Context) error {
	const problem = "the source's brokers must confirm its cluster ID first"
	if c == nil {
		return errors.New(problem)
	}
	ctx, cancel := c.clock.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, c)
	if err == nil {
		err = c.source.checkCluster("a broker", resp)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", problem, explain("the source", err))
	}
	return nil
}

// Timestamps of a ListOffsets request.
const (
	latestOffset   = -1
	earliestOffset = -2
	// stableOffset is latestOffset with the isolation level read_committed.
	stableOffset = -100
)

// topicPartition names a partition of the source.
type topicPartition struct {
	topic     string
	partition int32
}

func (tp topicPartition) String() string {
	return fmt.Sprintf("partition %d of %s", tp.partition, tp.topic)
}

// listOffsets returns an offset for each of the partitions that have a working leader.
func listOffsets(
	ctx context.Context, to kmsg.Requestor, timestamp int64, partitions []topicPartition,
) (map[topicPartition]ids.Offset, error) {
	if len(partitions) == 0 {
		return nil, nil
	}
	req, index := kmsg.NewPtrListOffsetsRequest(), map[string]int{}
	if timestamp == stableOffset {
		timestamp, req.IsolationLevel = latestOffset, 1
	}
	for _, tp := range partitions {
		if _, ok := index[tp.topic]; !ok {
			index[tp.topic] = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: tp.topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = tp.partition, timestamp
		t := &req.Topics[index[tp.topic]]
		t.Partitions = append(t.Partitions, p)
	}
	// A request that kgo has split among the leaders can have both results and an error.
	resp, err := req.RequestWith(ctx, to)
	offsets := map[topicPartition]ids.Offset{}
	if resp == nil {
		return offsets, err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				err = kerr.ErrorForCode(p.ErrorCode)
			} else if p.Offset >= 0 {
				offsets[topicPartition{t.Topic, p.Partition}] = ids.Offset(p.Offset)
			}
		}
	}
	return offsets, err
}

func brokerAddr(b *kmsg.MetadataResponseBroker) string {
	return net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
}
