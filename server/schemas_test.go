package server_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/servertest"
)

// registryClient calls one node's schema registry.
type registryClient struct {
	t      *testing.T
	addr   string // may start with "USER:SECRET@"
	header http.Header
}

type registryResult struct {
	Status int    `json:"-"` // 0 if there was no response
	ID     int    `json:"id"`
	Schema string `json:"schema"`
}

func (c registryClient) call(method, path, body string) (r registryResult) {
	req, err := http.NewRequestWithContext(c.t.Context(), method, "http://"+c.addr+path, strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	maps.Copy(req.Header, c.header)
	dialer := network.DialerOr(memnet.Context(c.t), &net.Dialer{})
	transport := &http.Transport{DisableKeepAlives: true, DialContext: dialer.DialContext}
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return r
	}
	defer func() { _ = resp.Body.Close() }()
	if json.NewDecoder(resp.Body).Decode(&r) == nil {
		r.Status = resp.StatusCode
	}
	return r
}

func (c registryClient) register(subject, name string) registryResult {
	schema := fmt.Sprintf(`{"type":"record","name":%q,"fields":[]}`, name)
	return c.call(http.MethodPost, "/subjects/"+subject+"/versions", fmt.Sprintf(`{"schema":%q}`, schema))
}

func (c registryClient) get(id int) registryResult {
	return c.call(http.MethodGet, fmt.Sprint("/schemas/ids/", id), "")
}

func TestSchemaIDsStayUniqueAndVisibleWhileLeadersAreKilled(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		c := servertest.StartCluster(t, 3)
		var (
			nodes   []registryClient
			acked   sync.Map
			writers sync.WaitGroup
		)
		for _, s := range c.Nodes {
			nodes = append(nodes, registryClient{t: t, addr: s.Addrs().SchemaRegistry})
		}
		check := func(want registryResult, mayFail bool) {
			for _, node := range nodes {
				got := node.get(want.ID)
				if failed := got.Status == 0 || got.Status == http.StatusServiceUnavailable; got != want && (!failed || !mayFail) {
					t.Errorf("%s returned %+v, want %+v", node.addr, got, want)
				}
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		for w := range 8 {
			writers.Go(func() {
				for i := 0; await.Sleep(ctx, 500*time.Millisecond) == nil; i++ {
					name := fmt.Sprintf("s%d_%d", w, i)
					if r := nodes[(w+i)%3].register(name, name); r.Status == http.StatusOK {
						if other, taken := acked.Swap(r.ID, r); taken {
							t.Errorf("got %+v and %+v", other, r)
						}
						check(r, true)
					}
				}
			})
		}
		for _, s := range c.Nodes { // each kill coincides with a round of registrations
			time.Sleep(2 * time.Second)
			s.Kill()
			time.Sleep(3 * time.Second)
			s.Restart()
		}
		stop()
		writers.Wait()
		count := 0
		for _, r := range acked.Range {
			check(r.(registryResult), false)
			count++
		}
		if count < 100 {
			t.Errorf("only %d registrations succeeded", count)
		}
	})
}

func TestSchemaRegistrySeparatesTenantsAndHonorsRevocations(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		c := servertest.StartCluster(t, 3, servertest.WithLogger(zap.New(core)),
			servertest.WithSetting("FELIX_KAFKA_SASL_PLAIN_USERS", "other:a-static-password"))
		const tenant = "/v1/tenants/default"
		for i, s := range c.Nodes {
			name, addr := fmt.Sprint("app", i), s.Addrs().SchemaRegistry
			var created apitypes.UserSecret
			if err := json.Unmarshal(s.CallAPI("POST", tenant+"/users", apitypes.CreateUserRequest{Name: name}), &created); err != nil {
				t.Fatal(err)
			}
			user := registryClient{t: t, addr: "default%2F" + name + ":" + created.Secret + "@" + addr}
			other := registryClient{t: t, addr: "other:a-static-password@" + addr}
			bearer := registryClient{t, addr, http.Header{"Authorization": {"Bearer " + s.Token()}}}
			expect := func(got registryResult, status int, schema string) {
				if t.Helper(); got.Status != status || !strings.Contains(got.Schema, schema) {
					t.Errorf("%s: got %+v, want status %d and %q", s.ID(), got, status, schema)
				}
			}
			expect(user.register("orders", "Mine"), 403, "")
			s.CallAPI("POST", tenant+"/rbac/policies",
				apitypes.Policy{Subject: "user:" + name, Action: "schema.write", Object: "subject:default/orders"})
			expect(user.register("orders", "Mine"), 200, "Mine")
			expect(user.get(1), 403, "")
			expect(other.register("orders", "Theirs"), 200, "Theirs")
			expect(other.get(1), 200, "Theirs")
			expect(bearer.get(1), 200, "Mine")
			bearer.header.Set("Target-Sr-Cluster", "other")
			expect(bearer.get(1), 401, "")
			expect(registryClient{t: t, addr: name + ":wrong@" + addr}.get(1), 401, "")
			expect(registryClient{t, addr, http.Header{"Origin": {"http://example.com"}}}.register("web", "Web"), 403, "")
			s.CallAPI("DELETE", tenant+"/users/"+name, nil)
			expect(user.register("orders", "Mine"), 401, "")
		}
		audited := map[string]bool{}
		for _, e := range logs.FilterField(zap.String("protocol", "schemas")).All() {
			audited[e.Message] = true
		}
		if len(audited) != 3 {
			t.Errorf("want a change, a denial and a failed authentication in the audit log, got %v", audited)
		}
	})
}

func TestBackupUnderLoadHasTheSchemaOfEveryRecord(t *testing.T) {
	f, ctx := newBackupFixture(t), t.Context()
	stream := f.node.CreateStream("orders", 1)
	connect := func(s *servertest.Server) (*client.Client, registryClient) {
		c, err := client.Connect(ctx, s.ClientConfig())
		f.must(err)
		t.Cleanup(func() { _ = c.Close() })
		return c, registryClient{t: t, addr: s.Addrs().SchemaRegistry}
	}
	c, registry := connect(f.node)
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	f.must(err)
	var written atomic.Int32
	f.beforeRead = func(id backup.LogID) { // the registry's topic is created during the backup
		if id.Topic != metadata.SchemasTopicID {
			name := fmt.Sprint("s", written.Add(1))
			_, err := p.Publish(ctx, client.Record{Value: []byte{byte(registry.register(name, name).ID)}})
			f.must(err)
		}
	}
	f.backUp()
	dir := filepath.Join(t.TempDir(), "data")
	f.restore(dir, 0, "Restored 3 logs")
	c, registry = connect(servertest.Start(t, servertest.WithDataDir(dir)))
	for r, err := range c.Records(ctx, stream, 0, client.ReadOptions{}) {
		f.must(err)
		if got := registry.get(int(r.Value[0])); got.Status != http.StatusOK {
			t.Errorf("record %d: got %+v", r.Offset, got)
		}
	}
}

func TestBackupHasArchivedSchemas(t *testing.T) {
	f := newBackupFixture(t)
	registry := registryClient{t: t, addr: f.node.Addrs().SchemaRegistry}
	registry.call(http.MethodPut, "/mode", `{"mode":"IMPORT"}`)
	registry.call(http.MethodPost, "/subjects/s/archive", `{"id":7,"schema":"\"int\""}`)
	f.backUp()
	dir := filepath.Join(t.TempDir(), "data")
	f.restore(dir, 0, "Restored ")
	registry.addr = servertest.Start(t, servertest.WithDataDir(dir)).Addrs().SchemaRegistry
	if got := registry.get(7); got.Schema != `"int"` {
		t.Errorf("got %+v", got)
	}
}

func TestDevelopmentNodeStartsIfTheRegistryPortIsTaken(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	s := servertest.Start(t, servertest.WithLogger(zap.New(core)),
		servertest.WithSetting("schema_registry.listen", servertest.Start(t).Addrs().SchemaRegistry))
	if s.Addrs().SchemaRegistry != "" || logs.FilterMessageSnippet("port is in use").Len() != 1 {
		t.Errorf("got %+v and the log %v", s.Addrs(), logs.All())
	}
}

func TestNodeLogsTheRegistryAddress(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	s := servertest.Start(t, servertest.WithLogger(zap.New(core)))
	serving := logs.FilterMessage("serving")
	if serving.FilterField(zap.String("schema_registry", s.Addrs().SchemaRegistry)).Len() != 1 {
		t.Errorf("got %v", serving.All())
	}
}

func TestEmptyBasicCredentialsAreAnonymous(t *testing.T) {
	status := func(s *servertest.Server, credentials string) int {
		header := http.Header{"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))}}
		return registryClient{t, s.Addrs().SchemaRegistry, header}.register("orders-value", "Order").Status
	}
	open := servertest.Start(t)
	secured := servertest.Start(t, servertest.WithSetting("FELIX_KAFKA_TLS", "false"),
		servertest.WithSetting("FELIX_KAFKA_SASL_PLAIN_USERS", "default:secret"))
	got := []int{status(open, ":"), status(open, ":guess"), status(open, "user:"), status(secured, ":")}
	if want := []int{200, 401, 401, 401}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRestoreDoesNotIssueSchemaIDsAgain(t *testing.T) {
	testutil.SlowWithRace(t)
	f, issued := newBackupFixture(t), map[int]bool{}
	registerTwo := func() {
		t.Helper()
		registry, previous := registryClient{t: t, addr: f.node.Addrs().SchemaRegistry}, 0
		for range 2 {
			// Another kind of change must neither prevent the skip nor repeat it.
			registry.call(http.MethodPut, fmt.Sprint("/config/c", len(issued)), `{"compatibility":"NONE"}`)
			name := fmt.Sprint("s", len(issued))
			got := registry.register(name, name)
			if got.Status != http.StatusOK || issued[got.ID] {
				t.Fatalf("got %+v after the IDs %v", got, issued)
			}
			if previous != 0 && got.ID != previous+1 {
				t.Errorf("ID %d follows %d", got.ID, previous)
			}
			issued[got.ID], previous = true, got.ID
		}
	}
	// The first backup has no schema. The second is of a restored node. Each is restored twice.
	for range 2 {
		registerTwo()
		for range 2 {
			dir := filepath.Join(t.TempDir(), "data")
			f.restore(dir, 0, "Restored")
			f.node = servertest.Start(t, servertest.WithDataDir(dir))
			registerTwo()
		}
		f.location = t.TempDir()
		f.backUp()
	}
}
