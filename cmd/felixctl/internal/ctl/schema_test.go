package ctl

import (
	"cmp"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

const itemSchema = `{"type":"record","name":"Item","fields":[{"name":"n","type":"int"}]}`

func (s *testServer) registryURL() string { return "http://" + s.Addrs().SchemaRegistry }

// registryProxy returns the URL of a proxy for the node's registry. If intercept returns a status, the request fails.
func (s *testServer) registryProxy(t *testing.T, intercept func(*http.Request) int) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.Addrs().SchemaRegistry})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status := intercept(r); status != 0 {
			w.WriteHeader(status)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func schemaFile(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSchemaImportCopiesARegistry(t *testing.T) {
	testutil.SlowWithRace(t)
	source, target := newServer(t), newServer(t)
	from, to := runner(t, source.configFlag()), runner(t, target.configFlag())
	item, text := schemaFile(t, "s.avsc", itemSchema), schemaFile(t, "s.avsc", `"string"`)
	for _, line := range []string{
		"compatibility --set none", "register z/item " + schemaFile(t, "s.avsc", `"int"`), "register z/item " + item,
		"register z/item " + text, "rm z/item --version 1 --permanent -y", "rm z/item --version 3 -y",
		"register a --reference Item=z/item:2 " + schemaFile(t, "s.avsc", `["null","Item"]`),
		"register p2 " + schemaFile(t, "s.proto", `syntax="proto3"; message M {}`),
		"register p1 --reference m.proto=p2 " + schemaFile(t, "s.proto", `import "m.proto"; message N {optional M m=1;}`),
		"rm p1 -y", "rm p2 -y", "register j " + schemaFile(t, "s.json", `{"type":"object"}`), "register same " + item,
		"compatibility a --set full-transitive",
	} {
		from(cli.ExitOK, "schema "+line)
	}
	command := "schema import " + source.registryProxy(t, func(r *http.Request) int {
		if r.Header.Get("Authorization") != "" {
			t.Error("the source received a credential")
		}
		return 0
	})
	wantEqual := func() {
		t.Helper()
		for _, line := range []string{"ls", "ls --deleted", "ls z/item --deleted", "compatibility", "compatibility a", "mode"} {
			line = "schema --json " + line
			to(cli.ExitOK, line, from(cli.ExitOK, line).out)
		}
	}
	var deletes atomic.Int32
	failing := target.registryProxy(t, func(r *http.Request) int {
		if r.Method != http.MethodDelete || strings.Contains(r.URL.Path, "skipped-ids") {
			return 0
		}
		return map[int32]int{1: http.StatusTooManyRequests, 3: http.StatusServiceUnavailable}[deletes.Add(1)]
	})
	to(cli.ExitUnreachable, command+" --schema-registry "+failing, "IMPORT mode")
	to(cli.ExitOK, command, "imported 2 versions of 6 subjects (5 already present)")
	wantEqual()
	to(cli.ExitOK, "schema show --id 4 --json", `"guid"`, `"subject": "z/item"`)

	for _, line := range []string{"rm a -y", "rm z/item -y", "compatibility a --reset"} {
		from(cli.ExitOK, "schema "+line)
	}
	to(cli.ExitOK, command, "imported 0 versions")
	wantEqual()

	to(cli.ExitOK, "schema rm same -y")
	to(cli.ExitOK, command, "imported 1 version ")
	wantEqual()

	// A new schema would not get an ID of the source, so this one chooses its own.
	to(cli.ExitOK, "schema mode own --set import")
	testhttp.Client{T: t, Addr: target.Addrs().SchemaRegistry}.Expect(http.StatusOK, "", "POST /subjects/own/versions",
		`{"id":8,"schema":"\"long\""}`, "Content-Type: application/json")
	from(cli.ExitOK, "schema register early "+item)
	from(cli.ExitOK, "schema register late "+schemaFile(t, "s.avsc", `"float"`))
	to(cli.ExitRejected, command, "version 1 of late has ID 8, which is another schema")

	foreign := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, cmp.Or(map[string]string{
			"/subjects": `[":.eu:s","s"]`, "/subjects/s/versions": "[1]", "/config/s": `{"alias":"t"}`,
			"/subjects/s/versions/1": `{"id":99,"schema":"{","metadata":{"tags":{"f":["PII"]}},"ruleSet":{"new":[{}]}}`,
		}[r.URL.Path], "{}"))
	}))
	defer foreign.Close()
	to(cli.ExitRejected, "schema import "+foreign.URL, "4 problems", "context", "alias", "metadata", "ruleSet")
	to(cli.ExitNotFound, "schema show early")
	to(cli.ExitOK, "schema mode", "READWRITE")

	to(cli.ExitOK, command+" --skip-problems", "imported 1 version ", "skipped: version 1 of late has ID 8")
	to(cli.ExitOK, "schema show early")
	to(cli.ExitOK, "schema show --id 8", "long")
	wantSkippedID(t, to(cli.ExitOK, "schema register next "+schemaFile(t, "s.avsc", `"bytes"`)).out)
}

// wantSkippedID checks that the output of schema register has an ID far above those of a source.
func wantSkippedID(t *testing.T, out string) {
	t.Helper()
	var id int
	if _, err := fmt.Sscanf(out, "schema %d", &id); err != nil || id < 10_000_000 {
		t.Errorf("got %q", out)
	}
}

// The steps are those of docs/guides/disaster-recovery.md.
func TestSchemaImportRecoversSchemasThatAFailoverLost(t *testing.T) {
	testutil.Slow(t)
	primary, standby := newServer(t), newServer(t)
	from, to := runner(t, primary.configFlag()), runner(t, standby.configFlag())
	await := func(line, want string) {
		t.Helper()
		testutil.Eventually(t, want, func() bool { return strings.Contains(to(cli.ExitOK, line).out, want) })
	}
	var cutOff atomic.Bool
	registry := primary.registryProxy(t, func(*http.Request) int {
		if cutOff.Load() {
			return http.StatusBadGateway
		}
		return 0
	})
	from(cli.ExitOK, "topic create orders --partitions 1")
	from(cli.ExitOK, "schema register orders-value "+schemaFile(t, "s.avsc", itemSchema))
	to(cli.ExitOK, "mirror create primary --from "+primary.Addrs().Kafka+" --source-registry "+registry)
	await("mirror describe primary", "1 version from")
	cutOff.Store(true)
	register := "schema register orders-value " + schemaFile(t, "s.avsc",
		`{"type":"record","name":"Item","fields":[{"name":"lost","type":"int","default":0}]}`)
	from(cli.ExitOK, register, "schema 2 ")
	from(cli.ExitOK, `produce orders {"lost":7} --schema orders-value`)
	await("mirror describe primary", "1 mirroring")
	to(cli.ExitOK, "consume orders -c 1")

	to(cli.ExitOK, "mirror failover primary --yes")
	await("schema mode", "READWRITE")
	registered := to(cli.ExitOK, register).out
	wantSkippedID(t, registered)
	to(cli.ExitOK, "mirror rm primary --yes")
	to(cli.ExitOK, "consume orders --exit", "Schema 2 not found")
	versions := to(cli.ExitOK, "schema ls orders-value --deleted --json").out

	secure := httptest.NewTLSServer(httputil.NewSingleHostReverseProxy(
		&url.URL{Scheme: "http", Host: primary.Addrs().SchemaRegistry},
	))
	defer secure.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	secret := from(cli.ExitOK, "user create standby --schema-reader *").out
	to(cli.ExitOK, "schema import https://standby@"+secure.Listener.Addr().String()+
		" --source-secret-file "+schemaFile(t, "standby.secret", secret)+
		" --source-ca-file "+schemaFile(t, "primary-ca.pem", string(ca)), "imported 1 version ", "served only by ID")
	standby.Restart()
	to(cli.ExitOK, "consume orders --exit", `{"lost":7}`)
	to(cli.ExitOK, "schema ls orders-value --deleted --json", versions)
	to(cli.ExitOK, register, registered)
	to(cli.ExitOK, "schema rm orders-value --permanent --yes", "3 versions")
}

func TestSchemaImportCopiesOddSchemasAndReportsSettings(t *testing.T) {
	target := newServer(t)
	run := runner(t, target.configFlag())
	source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, cmp.Or(map[string]string{
			"/subjects": `["odd"]`, "/subjects/odd/versions": "[1,2,3]",
			"/subjects/odd/versions/1": `{"id":7,"schema":"\"int\""}`,
			"/subjects/odd/versions/2": `{"id":8,"schema":"\"G\"","references":[{"name":"G","subject":"gone","version":1}]}`,
			"/subjects/odd/versions/3": `{"id":9,"schema":"{"}`,
			"/config":                  `{"compatibilityLevel":"FULL","validateFields":true}`,
			"/config/odd":              `{"normalize":true}`, "/mode/odd": `{"mode":"READONLY"}`,
		}[r.URL.Path], "{}"))
	}))
	defer source.Close()
	run(cli.ExitOK, "schema import "+source.URL, "imported 3 versions", "version 2 of odd was copied, but",
		"version 3 of odd was copied, but", "validateFields=true", "the mode READONLY of odd was not copied")
	run(cli.ExitOK, "schema import "+source.URL, "(3 already present)")
	for _, line := range []string{"ls", "ls odd", "show --id 9"} {
		run(cli.ExitOK, "schema "+line, "Felix cannot parse this schema")
	}
	run(cli.ExitRejected, "schema check odd "+schemaFile(t, "s.avsc", `"int"`), "cannot parse version 3")
	var config struct{ Normalize bool }
	registry, err := sr.NewClient(sr.URLs(target.registryURL()))
	if err == nil {
		err = registry.Do(t.Context(), http.MethodGet, "/config/odd", nil, &config)
	}
	if !config.Normalize {
		t.Errorf("normalize was not copied: %v", err)
	}
}

func TestRecordsWithSchemas(t *testing.T) {
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "schema register a "+schemaFile(t, "s.avsc", itemSchema))
	run(cli.ExitOK, "schema register j "+schemaFile(t, "s.json", `{"type":"string"}`))
	run(cli.ExitOK, "schema register p "+schemaFile(t, "s.proto", `syntax="proto3"; message A {} message B {int32 b=1;}`))
	run(cli.ExitRejected, "schema check a "+schemaFile(t, "s.avsc", `"int"`), "incompatible")
	run(cli.ExitUsage, "schema rm a", "--yes")
	run(cli.ExitNotFound, "schema rm a --version 0 --yes")
	run(cli.ExitOK, "topic create t --partitions 1")
	run(cli.ExitOK, "produce t plain")
	run(cli.ExitOK, `produce t {"n":7} --schema a --key "key" --key-schema j`)
	run(cli.ExitOK, `produce t {"b":8} --schema p --schema-message B --schema-version 1`)
	run(cli.ExitOK, "produce t \x00\x00\x00\x00\x63? --count 2")
	run(cli.ExitUsage, `produce t {"n":"x"} --schema a`, "cannot encode")
	run(cli.ExitNotFound, "produce t 1 --schema a --schema-version 2")

	for _, line := range []string{"consume t -c 5", "consume t -c 5 --protocol native", "queue poll t q --count 5"} {
		if got := run(cli.ExitOK, line, `{"n":7}`, `{"b":8}`); strings.Count(got.err, "Schema 99 not found") != 1 {
			t.Errorf("%s: got %q, want one warning", line, got.err)
		}
	}
	run(cli.ExitOK, `consume t -e --key "key" --grep "n":7`, "1 of 5")
	run(cli.ExitOK, "consume t -e --json", `"key_schema":{"id":"2","type":"JSON",`, `"error":"Schema 99 not found"`)
	unused := " --schema-registry " + s.registryProxy(t, func(r *http.Request) int {
		t.Errorf("unexpected request for %s", r.URL)
		return 0
	})
	run(cli.ExitOK, "consume t -c 1"+unused)
	for _, flags := range []string{"--no-decode" + unused, s.brokersFlag(), "--schema-registry http://" + unusedAddr} {
		run(cli.ExitOK, "consume t -c 2 "+flags, "\x00\x00\x00\x00\x01\x0e")
	}
	run(cli.ExitUsage, "schema rm a --yes "+s.brokersFlag(), "--schema-registry")
}

// The development listener accepts anonymous clients, so each denial proves that felixctl sent the identity.
func TestRegistryCredentials(t *testing.T) {
	s := newServer(t)
	run := runner(t, s.configFlag())
	register := "schema register a:b/c " + schemaFile(t, "s.avsc", `"int"`)
	secret := strings.TrimSpace(run(cli.ExitOK, "user create u --schema-reader *").out)
	token := run(cli.ExitOK, "token mint --allow schema.read:subject:default/a* --key "+s.devDir()+"/signing-key.pem").out
	inURL := " --schema-registry http://" + unusedAddr + ",http://default%2Fu:" + secret + "@" + s.Addrs().SchemaRegistry
	for _, flags := range []string{" --user u --secret " + secret, " --token " + token, inURL} {
		run(cli.ExitRejected, register+flags, "schema.write")
	}
	run(cli.ExitRejected, register+" --tenant other")
	runner(t)(cli.ExitUsage, register+" --tenant other --schema-registry "+s.registryURL(), "ignore your tenant")
	run(cli.ExitRejected, "user explain u --schema-writer a:b/*", "has schema.read", "'subject:default/a:b/*' schema.write")
	run(cli.ExitOK, "user grant u --schema-writer a:b/*")
	run(cli.ExitOK, register+inURL)
	for _, line := range []string{"context add c --json" + inURL, "context validate c"} {
		if got := run(cli.ExitOK, line, s.Addrs().SchemaRegistry); strings.Contains(got.out, secret) {
			t.Errorf("the secret is in %s", got.out)
		}
	}
}
