package schemas

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/compat/harness"
)

func must(t *testing.T, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T) *harness.Cluster {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		t.Skip("Apache Kafka has no schema registry")
	}
	c, err := harness.StartCluster(t.Context(), harness.Felix, harness.ClusterOptions{})
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return c
}

func TestClientsRegisterThroughOneNodeAndReadThroughAnother(t *testing.T) {
	c := startCluster(t)
	addrs := c.Addrs("schema-registry")
	writeURL, readURL := "http://"+addrs[0], "http://"+addrs[1]
	for program, args := range map[string][]string{
		"node": {"node/clients.js"}, "java": {"-cp", "../.cache/schemas/*", "Client.java"},
		"../.cache/venv/bin/python": {"client.py"},
	} {
		t.Run(filepath.Base(program), func(t *testing.T) {
			if out, err := exec.CommandContext(t.Context(), program, append(args, writeURL, readURL)...).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		})
	}
	t.Run("franz-go", func(t *testing.T) {
		writer, err := sr.NewClient(sr.URLs(writeURL))
		must(t, err)
		reader, err := sr.NewClient(sr.URLs(readURL))
		must(t, err)
		for kind, text := range map[sr.SchemaType]string{
			sr.TypeAvro: `"long"`, sr.TypeJSON: `{"type": "integer"}`, sr.TypeProtobuf: `syntax = "proto3"; message M {}`,
		} {
			created, err := writer.CreateSchema(t.Context(), "go-"+kind.String(), sr.Schema{Type: kind, Schema: text})
			must(t, err)
			read, err := reader.SchemaByID(t.Context(), created.ID)
			must(t, err)
			found, err := reader.LookupSchema(t.Context(), created.Subject, read)
			if err != nil || found.ID != created.ID || found.Type != kind || found.Version != 1 {
				t.Errorf("created %+v, and found %+v, %v", created, found, err)
			}
		}
	})
}

func TestProtobufRecordsPassBetweenPythonAndFelixctl(t *testing.T) {
	c := startCluster(t)
	felix, err := harness.FelixBinary()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), "../.cache/venv/bin/python", "records.py",
		filepath.Join(filepath.Dir(felix), "felixctl"), c.Bootstrap(), "http://"+c.Addrs("schema-registry")[0])
	cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
