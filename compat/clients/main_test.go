package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/clients/report"
	"github.com/felixlog/felix/internal/testutil"
)

// suite holds the server and clients that all tests share. After TestMain, only useServer and
// securedServer change it.
var suite struct {
	server  testServer
	brokers []string // the addresses of all brokers
	addr    string
	clients []*driver.Client // in the order of driver.All
	results *report.Results
}

const startTimeout = 4 * time.Minute

func TestMain(m *testing.M) {
	driver.MaybeServe()
	code, err := runSuite(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// runSuite starts the server and clients, runs the tests and shuts everything down.
func runSuite(m *testing.M) (code int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	p, brokers, err := startServer(ctx)
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, p.Stop()) }()
	suite.server, suite.addr, suite.brokers = p, p.Addr(), brokers
	suite.results = report.New(p.Kind())
	for _, o := range driver.All {
		c, err := o.Open(ctx)
		if err != nil {
			return 1, err
		}
		defer func() { err = errors.Join(err, c.Close()) }()
		suite.clients = append(suite.clients, c)
		suite.results.Versions[c.Name] = c.Version
	}
	code = m.Run()
	if os.Getenv("CLIENTS_DOCS") != "" {
		err = suite.results.Save()
	}
	return code, err
}

// client returns the shared client with the given name.
func client(t *testing.T, name string) *driver.Client {
	t.Helper()
	for _, c := range suite.clients {
		if c.Name == name {
			return c
		}
	}
	t.Fatalf("no client %q", name)
	return nil
}

var nameCounter atomic.Int64

// newTopic creates a uniquely named topic and waits until every partition has a leader. Producing earlier causes
// retries, which can reorder a non-idempotent producer's records or, with Kafka 4.3.1, stall an idempotent producer.
func newTopic(t *testing.T, partitions int32, configs map[string]string) string {
	t.Helper()
	name := fmt.Sprintf("clients.t%d-%s", nameCounter.Add(1), strings.ToLower(strings.NewReplacer("/", "-", "_", "-").Replace(t.Name())))
	call(t, client(t, "franz-go"), agent.Request{Op: agent.OpCreate, Topic: name, Partitions: partitions, Config: configs})
	adm := kadm.NewClient(dial(t))
	testutil.EventuallyWithin(t, 10*time.Second, "all partitions of "+name+" have a leader", func() bool {
		offsets, err := adm.ListEndOffsets(t.Context(), name)
		return err == nil && offsets.Error() == nil && len(offsets[name]) == int(partitions)
	})
	return name
}

// call runs an operation against the shared server and fails the test on error.
func call(t *testing.T, c *driver.Client, req agent.Request) agent.Response {
	t.Helper()
	res, err := tryCall(t, c, req)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// tryCall is like call but returns the error.
func tryCall(t *testing.T, c *driver.Client, req agent.Request) (agent.Response, error) {
	t.Helper()
	req.Bootstrap = suite.addr
	ctx, cancel := context.WithTimeout(t.Context(), 2*agent.DefaultTimeout)
	defer cancel()
	return c.Call(ctx, req)
}

// forEachClient calls forClient for every client.
func forEachClient(t *testing.T, caseName string, f func(t *testing.T, c *driver.Client)) {
	t.Helper()
	for _, c := range suite.clients {
		forClient(t, caseName, c, f)
	}
}

// forClient runs f as a subtest for c and records the outcome under caseName.
func forClient(t *testing.T, caseName string, c *driver.Client, f func(t *testing.T, c *driver.Client)) {
	t.Helper()
	t.Run(strings.ReplaceAll(c.Name, " ", "-"), func(t *testing.T) {
		t.Cleanup(func() {
			if !t.Skipped() {
				suite.results.Record(caseName, c.Name, !t.Failed())
			}
		})
		f(t, c)
	})
}

// skipUnsupported records why c cannot run a case and skips the test.
func skipUnsupported(t *testing.T, caseName string, c *driver.Client, reason string) {
	t.Helper()
	suite.results.RecordLimitation(caseName, c.Name, reason)
	t.Skip(reason)
}

// requireCanConsume fails the test if c needs a consumer group to consume and the server does not support groups.
func requireCanConsume(t *testing.T, c *driver.Client) {
	t.Helper()
	if c.Features.GroupsOnly && !supportsAPI(t, kmsg.JoinGroup) {
		t.Fatal("the client needs consumer groups, which the server does not support")
	}
}

// startStream starts a tail or member operation. The operation outlives t.Context so that a cleanup can stop it and
// leave the shared client usable. stop is idempotent and gives up after stopTimeout.
func startStream(t *testing.T, c *driver.Client, req agent.Request, emit func(agent.Event)) (stop func() (agent.Response, error)) {
	t.Helper()
	req.Bootstrap = suite.addr
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(cancel)
	end, err := c.Stream(ctx, req, emit)
	if err != nil {
		t.Fatal(err)
	}
	return sync.OnceValues(func() (agent.Response, error) {
		timer := time.AfterFunc(stopTimeout, cancel)
		defer timer.Stop()
		return end()
	})
}

// stopTimeout is how long a tail or member operation may take to stop.
const stopTimeout = 30 * time.Second

// dial returns a franz-go client for test setup and verification.
func dial(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(suite.addr)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// capableClients returns the clients for which limitation returns "", and records the limitations of the others.
func capableClients(caseName string, limitation func(driver.Features) string) []*driver.Client {
	var clients []*driver.Client
	for _, c := range suite.clients {
		if reason := limitation(c.Features); reason != "" {
			suite.results.RecordLimitation(caseName, c.Name, reason)
			continue
		}
		clients = append(clients, c)
	}
	return clients
}

// forClientsInParallel runs a case for up to six clients at a time. It suits cases that mostly wait for timeouts.
func forClientsInParallel(t *testing.T, caseName string, clients []*driver.Client, f func(t *testing.T, c *driver.Client)) {
	t.Helper()
	slots := make(chan struct{}, 6)
	t.Run("parallel", func(t *testing.T) {
		for _, c := range clients {
			forClient(t, caseName, c, func(t *testing.T, c *driver.Client) {
				t.Parallel()
				slots <- struct{}{}
				defer func() { <-slots }()
				f(t, c)
			})
		}
	})
}

// errorCode returns the Kafka error code of a failed call and whether the library lacks the operation.
func errorCode(err error) (code int, unsupported bool) {
	var callErr *driver.CallError
	if errors.As(err, &callErr) {
		return callErr.Code, callErr.Unsupported
	}
	return -1, false
}

// supportsAPI reports whether the server advertises api.
func supportsAPI(t *testing.T, api kmsg.Key) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	raw, err := dial(t).Request(ctx, &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "clients", ClientSoftwareVersion: "1"})
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(raw.(*kmsg.ApiVersionsResponse).ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == int16(api)
	})
}
