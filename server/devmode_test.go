package server

import (
	"encoding/json"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/devmode"
	"github.com/felixlog/felix/server/internal/logtool"
)

// readToken returns the contents of a credential file and checks that its mode is 0600.
func readToken(t *testing.T, path string) string {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode().Perm() != 0o600 {
		t.Errorf("%s has mode %v", path, info.Mode())
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSuffix(string(text), "\n")
}

func TestDevelopmentTokens(t *testing.T) {
	dir := t.TempDir()
	files := devmode.Files{Dir: filepath.Join(dir, "dev")}
	n := startTestNode(t, dir)
	check := func(n *Node, v *access.Verifier, token string) *auth.Identity {
		t.Helper()
		id, err := v.Verify(t.Context(), "default", token)
		if err != nil {
			t.Fatal(auth.DetailOf(err))
		}
		return id
	}
	token, apiToken := readToken(t, files.Token()), readToken(t, files.APIToken())
	id := check(n, n.auth.broker, token)
	if left := time.Until(id.Expires); left < devmode.TokenLifetime-time.Minute || left > devmode.TokenLifetime ||
		id.Principal != "p:developer" {
		t.Errorf("got %v with %v left", id, left)
	}
	g := id.Grants
	for name, allowed := range map[string]bool{
		"publish":          g.Allowed(auth.StreamPublish, "default", "any", "thing"),
		"manage_stream":    g.Allowed(auth.StreamManage, "default", "any", "thing"),
		"manage_namespace": g.AllowedNamespace(auth.NamespaceManage, "default", "new"),
		"write_cache":      g.AllowedCache(auth.CacheWrite, "default", "any", "c"),
		"manage_group":     g.AllowedGroup(auth.GroupManage, "default", "any", "thing", "g"),
		"kafka_group":      g.AllowedKafka(auth.KafkaRead, auth.KafkaGroupObject, "g"),
		"manage_tenant":    g.AllowedTenant(auth.TenantManage, "default"),
		"make_tenants":     g.AllowedCluster(auth.TenantManage), "see_nodes": g.AllowedCluster(auth.NodeView),
		"manage_nodes": g.AllowedCluster(auth.NodeManage),
	} {
		if !allowed {
			t.Errorf("%s is not allowed", name)
		}
	}
	if g.Allowed(auth.StreamPublish, "other", "any", "thing") {
		t.Error("the development token has excess permissions")
	}
	check(n, n.auth.api, apiToken)
	if _, err := n.auth.broker.Verify(t.Context(), "default", apiToken); auth.ReasonOf(err) != auth.ReasonAudience {
		t.Errorf("the API's token on a client listener: got %v", auth.DetailOf(err))
	}
	if _, err := n.auth.api.Verify(t.Context(), "default", token); auth.ReasonOf(err) != auth.ReasonAudience {
		t.Errorf("the client listeners' token on the API: got %v", auth.DetailOf(err))
	}
	key := readToken(t, files.SigningKey())
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	// The key survives a restart, so both the old and the newly written token are valid.
	again := startTestNode(t, dir)
	check(again, again.auth.broker, token)
	check(again, again.auth.broker, readToken(t, files.Token()))
	if readToken(t, files.SigningKey()) != key {
		t.Error("the signing key changed after a restart")
	}
	if keys := again.controller.Image().Tenant("default").Keys; len(keys) != 1 {
		t.Errorf("got %d published keys, want one", len(keys))
	}
	if err := again.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	// Deleting the key file creates a new key and invalidates the old tokens.
	if err := os.Remove(files.SigningKey()); err != nil {
		t.Fatal(err)
	}
	third := startTestNode(t, dir)
	if _, err := third.auth.broker.Verify(t.Context(), "default", token); auth.ReasonOf(err) != auth.ReasonSignature {
		t.Errorf("a token of the key that was removed: %v", auth.DetailOf(err))
	}
	check(third, third.auth.broker, readToken(t, files.Token()))
	if keys := third.controller.Image().Tenant("default").Keys; len(keys) != 1 ||
		!strings.HasPrefix(keys[0].ID, auth.DevelopmentKeyPrefix) {
		t.Errorf("published keys %v, want only the new one", keys)
	}
}

// Neither a renewal nor a restart publishes a retired development key again.
func TestRetiredDevelopmentKey(t *testing.T) {
	dir := t.TempDir()
	files := devmode.Files{Dir: filepath.Join(dir, "dev")}
	n := startTestNode(t, dir)
	token := readToken(t, files.Token())
	retire := func(n *Node) {
		t.Helper()
		next := metadata.KeyFromSeed(devmode.NewSeed())
		previous, _ := n.controller.Image().Tenant("default").CurrentKey()
		for _, cmd := range []metadata.Command{
			metadata.PutSigningKey{Tenant: "default", Key: next},
			metadata.ActivateSigningKey{Tenant: "default", ID: next.ID},
			metadata.RetireSigningKey{Tenant: "default", ID: previous.ID},
		} {
			if _, err := n.seeder.Propose(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
	}
	check := func(n *Node) {
		t.Helper()
		if _, err := n.auth.broker.Verify(t.Context(), "default", token); auth.ReasonOf(err) != auth.ReasonSignature {
			t.Errorf("a token of a retired key: %v", auth.DetailOf(err))
		}
		if _, err := n.auth.broker.Verify(t.Context(), "default", readToken(t, files.Token())); err != nil {
			t.Errorf("the current token: %v", auth.DetailOf(err))
		}
	}
	retire(n)
	d := devmode.NewIssuer(&n.config, n.seeder.DevKeyring(), time.Now)
	if err := d.Mint(t.Context()); err != nil {
		t.Fatal(err)
	}
	check(n)
	token = readToken(t, files.Token())
	for _, k := range n.controller.Image().Tenant("default").Keys {
		if k.State != metadata.KeyCurrent && strings.HasPrefix(k.ID, auth.DevelopmentKeyPrefix) {
			if _, err := n.seeder.Propose(t.Context(), metadata.RetireSigningKey{Tenant: "default", ID: k.ID}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	check(startTestNode(t, dir))
}

// Starting outside development mode invalidates development tokens, even if the key file is missing or the key ID has
// no development prefix.
func TestLeavingDevModeRevokesTokens(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, c := range []struct {
		name    string
		between func(t *testing.T, n *Node, files devmode.Files)
	}{
		{"unchanged", func(*testing.T, *Node, devmode.Files) {}},
		{"no_file", func(t *testing.T, _ *Node, files devmode.Files) {
			if err := os.Remove(files.SigningKey()); err != nil {
				t.Fatal(err)
			}
		}},
		{"plain_id", func(t *testing.T, n *Node, files devmode.Files) {
			seed, err := files.ReadSeed()
			if err != nil {
				t.Fatal(err)
			}
			plain := metadata.KeyFromSeed(seed)
			for _, cmd := range []metadata.Command{
				metadata.PutSigningKey{Tenant: "default", Key: plain},
				metadata.ActivateSigningKey{Tenant: "default", ID: plain.ID},
				metadata.RetireSigningKey{Tenant: "default", ID: auth.DevelopmentKeyPrefix + plain.ID},
			} {
				if _, err := n.seeder.Propose(t.Context(), cmd); err != nil {
					t.Fatal(err)
				}
			}
		}},
		{"at_key_limit", func(t *testing.T, n *Node, _ devmode.Files) { fillKeys(t, n) }},
		{"at_key_limit_none_staged", func(t *testing.T, n *Node, _ devmode.Files) {
			signs, _ := n.controller.Image().Tenant("default").CurrentKey()
			fillKeys(t, n)
			for _, k := range append(slices.Clone(n.controller.Image().Tenant("default").Keys[1:]), signs) {
				if _, err := n.seeder.Propose(t.Context(), metadata.ActivateSigningKey{Tenant: "default", ID: k.ID}); err != nil {
					t.Fatal(err)
				}
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			files := devmode.Files{Dir: filepath.Join(dir, "dev")}
			n := startTestNode(t, dir)
			token, apiToken := readToken(t, files.Token()), readToken(t, files.APIToken())
			c.between(t, n, files)
			if err := n.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			n = startTestNode(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret", "FELIX_KAFKA_TLS=false")
			if _, err := n.auth.broker.Verify(t.Context(), "default",
				token); auth.ReasonOf(err) != auth.ReasonSignature {
				t.Errorf("development token: %v", auth.DetailOf(err))
			}
			if _, err := n.auth.api.Verify(t.Context(), "default",
				apiToken); auth.ReasonOf(err) != auth.ReasonSignature {
				t.Errorf("development API token: %v", auth.DetailOf(err))
			}
			k, signs := n.controller.Image().Tenant("default").CurrentKey()
			if !signs || strings.HasPrefix(k.ID, auth.DevelopmentKeyPrefix) {
				t.Errorf("signing key = %v, want a regular key", k)
			}
			if _, err := os.Stat(files.SigningKey()); !os.IsNotExist(err) {
				t.Errorf("the key file was not removed: %v", err)
			}
			if err := n.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			// Returning to development mode creates a new key.
			noError(t, os.Remove(filepath.Join(dir, "production")))
			n = startTestNode(t, dir)
			if _, err := n.auth.broker.Verify(t.Context(), "default", readToken(t, files.Token())); err != nil {
				t.Errorf("after returning to development mode: %v", auth.DetailOf(err))
			}
			if _, err := n.auth.broker.Verify(t.Context(), "default", token); err == nil {
				t.Error("the old token is accepted after returning to development mode")
			}
		})
	}
}

// fillKeys adds staged keys to the default tenant until it reaches the key limit.
func fillKeys(t *testing.T, n *Node) {
	t.Helper()
	for len(n.controller.Image().Tenant("default").Keys) < metadata.MaxSigningKeys {
		next := metadata.KeyFromSeed(devmode.NewSeed())
		if _, err := n.seeder.Propose(t.Context(), metadata.PutSigningKey{Tenant: "default", Key: next}); err != nil {
			t.Fatal(err)
		}
	}
}

// Development mode replaces a lost key even if the tenant is at its key limit.
func TestDevModeAtKeyLimit(t *testing.T) {
	dir := t.TempDir()
	files := devmode.Files{Dir: filepath.Join(dir, "dev")}
	n := startTestNode(t, dir)
	token := readToken(t, files.Token())
	fillKeys(t, n)
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(files.SigningKey()); err != nil {
		t.Fatal(err)
	}
	n = startTestNode(t, dir)
	if _, err := n.auth.broker.Verify(t.Context(), "default", readToken(t, files.Token())); err != nil {
		t.Errorf("a token of the new key: %v", auth.DetailOf(err))
	}
	if _, err := n.auth.broker.Verify(t.Context(), "default", token); err == nil {
		t.Error("a token signed by the lost key is accepted")
	}
}

func TestNoCredentialsCreatedOutsideDevMode(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret")
	for _, path := range []string{
		devmode.Files{Dir: filepath.Join(dir, "dev")}.Token(),
		devmode.Files{Dir: filepath.Join(dir, "dev")}.SigningKey(),
	} {
		if _, err := os.Stat(path); !os.IsNotExist(err) {
			t.Errorf("%s: got %v, want no such file", path, err)
		}
	}
	if keys := n.controller.Image().Tenant("acme").Keys; len(keys) != 0 {
		t.Errorf("got %d keys", len(keys))
	}
}

func TestDevelopmentFilesArePrivate(t *testing.T) {
	dir := t.TempDir()
	startTestNode(t, dir)
	seen := 0
	err := filepath.WalkDir(filepath.Join(dir, "dev"), func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		seen++
		return err
	})
	if err != nil || seen < 4 {
		t.Errorf("got %d entries, %v", seen, err)
	}
}

// In development mode, the secret in bootstrap.json yields tokens for any tenant, limited to that tenant. Leaving
// development mode removes the file.
func TestDevelopmentBootstrap(t *testing.T) {
	dir := t.TempDir()
	n := startTestNode(t, dir)
	path := devmode.Files{Dir: filepath.Join(dir, "dev")}.Bootstrap()
	var at struct{ URL, Token string }
	if err := json.Unmarshal([]byte(readToken(t, path)), &at); err != nil {
		t.Fatal(err)
	}
	key := metadata.KeyFromSeed(devmode.NewSeed())
	if _, err := n.seeder.Propose(t.Context(), metadata.CreateTenant{Name: "acme", Key: key}); err != nil {
		t.Fatal(err)
	}
	url := at.URL + "/internal/bootstrap/tenants/acme/dev-token"
	if status, _ := apiCall(t, http.MethodPost, url, `{"principal":"p:a"}`, "X-Felix-Bootstrap-Token",
		at.Token+"x"); status != http.StatusUnauthorized {
		t.Errorf("with a wrong secret: status %d", status)
	}
	for _, url := range []string{url, strings.Replace(url, "acme", "default", 1)} {
		status, _ := apiCall(t, http.MethodPost, url, `{"principal":"p:misspelled"}`, "X-Felix-Bootstrap-Token", at.Token)
		if status != http.StatusForbidden {
			t.Errorf("%s for a principal without rules: status %d, want 403", url, status)
		}
	}
	status, out := apiCall(t, http.MethodPost, url, `{"principal":"p:developer"}`, "X-Felix-Bootstrap-Token", at.Token)
	token, ok := out["felix_token"].(string)
	if status != http.StatusOK || !ok {
		t.Fatalf("got %d %v", status, out)
	}
	id, err := n.auth.broker.Verify(t.Context(), "acme", token)
	if err != nil {
		t.Fatal(auth.DetailOf(err))
	}
	if !id.Grants.Allowed(auth.StreamPublish, "acme", "any", "thing") || id.Grants.AllowedCluster(auth.TenantManage) ||
		id.Grants.AllowedCluster(auth.NodeView) {
		t.Errorf("got %v", id.Grants)
	}
	if left := time.Until(id.Expires); left > time.Hour {
		t.Errorf("token lifetime = %v, want at most an hour", left)
	}
	if err := n.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	startTestNode(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret", "FELIX_KAFKA_TLS=false")
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("the bootstrap file was not removed: %v", err)
	}
}

func TestProductionDirectoryNeverStartsInDevMode(t *testing.T) {
	dir := t.TempDir()
	if err := startTestNode(t, dir, "FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret").Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	_, err := openNode(t.Context(), loadTestConfig(t, dir).Config, nodeOptions{Logger: zap.NewNop()})
	if err == nil || !strings.Contains(err.Error(), "outside development mode") {
		t.Errorf("got %v", err)
	}
}

func TestKafkaVariablesDoNotApplyToInternalTopics(t *testing.T) {
	n := startTestNode(t, t.TempDir(), "FELIX_IMAGE_CONFIG_DIR="+t.TempDir(), "KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:0",
		"KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092", "KAFKA_MESSAGE_MAX_BYTES=100")
	image := n.controller.Image()
	user, internal := image.Defaults(), image.DefaultsFor(&metadata.Topic{Internal: true})
	if user.MaxMessageBytes != 100 || internal.MaxMessageBytes == 100 {
		t.Errorf("the limit is %d for topics and %d for internal topics", user.MaxMessageBytes, internal.MaxMessageBytes)
	}
}

func TestOpenNodeRejectsForeignHosts(t *testing.T) {
	l, err := config.Load(config.Sources{ReadFile: noFile, Environ: []string{
		"FELIX_IMAGE_CONFIG_DIR=" + t.TempDir(), "FELIX_DATA_DIR=" + t.TempDir(), "FELIX_METRICS_LISTEN=0.0.0.0:0",
		"FELIX_NATIVE_LISTEN=127.0.0.1:0", "FELIX_API_LISTEN=127.0.0.1:0", "FELIX_SCHEMA_REGISTRY_LISTEN=127.0.0.1:0",
		"FELIX_HTTP_LISTEN=127.0.0.1:0",
		"KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:0", "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka.example.com:9092",
	}})
	if err != nil {
		t.Fatal(err)
	}
	n, err := openNode(t.Context(), l.Config, nodeOptions{Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Abort()
	addrs := n.Addrs()
	for _, target := range []string{
		addrs.SchemaRegistry + "/config", addrs.API + "/v1/system/health", config.Dialable(addrs.Metrics) + "/metrics",
		addrs.HTTP + "/openapi.yaml",
	} {
		for _, host := range []string{"attacker.example", "felix:80", "kafka.example.com"} {
			rejected := host == "attacker.example"
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+target, nil)
			req.Host, req.Close = host, true
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			if (resp.StatusCode == http.StatusMisdirectedRequest) != rejected {
				t.Errorf("%s as %s: got status %d", target, host, resp.StatusCode)
			}
		}
	}
}

func TestRepairKeepsProductionDataOutOfDevMode(t *testing.T) {
	secured := []string{"FELIX_KAFKA_SASL_PLAIN_USERS=acme:secret"}
	for _, tc := range []struct {
		name    string
		environ []string
		lost    []string
		starts  bool
	}{
		{"production", secured, []string{"raft", "meta", "journal", "dev"}, false},
		{"production_without_catalog", secured, []string{"raft", "journal", "shards/catalog"}, false},
		{"production_with_metadata", secured, []string{"meta", "journal"}, false},
		{"development", nil, []string{"raft", "meta", "journal", "dev"}, true},
		{"development_without_catalog", nil, []string{"raft", "shards/catalog"}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			check(startTestNode(t, dir, tc.environ...).Close(t.Context()))
			for _, name := range append(tc.lost, "production") {
				check(os.RemoveAll(filepath.Join(dir, name)))
			}
			repair := logtool.Repair{DataDir: dir, Yes: true, Out: io.Discard, Progress: io.Discard}
			repair.NodeID, repair.Tenant = "node-1", "recovered"
			check(repair.Run(t.Context()))
			if !tc.starts {
				_, err := openNode(t.Context(), loadTestConfig(t, dir).Config, nodeOptions{Logger: zap.NewNop()})
				if err == nil || !strings.Contains(err.Error(), "outside development mode") {
					t.Fatalf("got %v", err)
				}
				check(os.Remove(filepath.Join(dir, "production")))
			}
			startTestNode(t, dir)
		})
	}
}
