package connect

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness/pgtest"
)

// TestDebezium checks that Debezium delivers a table's snapshot and changes, and that its heartbeats advance the
// replication slot while the table is idle.
func TestDebezium(t *testing.T) {
	dir := t.TempDir()
	server := startServer(t, dir)
	db := pgtest.Start(t)
	db.Query(t, `CREATE TABLE orders (id int PRIMARY KEY, item text); CREATE TABLE uncaptured (id int);
		INSERT INTO orders VALUES (1, 'tea'), (2, 'rice')`)
	prefix := unique("shop")
	worker, err := startStandalone(filepath.Join(dir, "worker"), server.Addr(), applicationClasspath(t),
		map[string]map[string]string{"debezium": {
			"connector.class":                "io.debezium.connector.postgresql.PostgresConnector",
			"plugin.name":                    "pgoutput",
			"database.hostname":              "127.0.0.1",
			"database.port":                  db.Port,
			"database.user":                  "postgres",
			"database.dbname":                "postgres",
			"table.include.list":             "public.orders",
			"topic.prefix":                   prefix,
			"heartbeat.interval.ms":          "200",
			"value.converter":                "org.apache.kafka.connect.json.JsonConverter",
			"value.converter.schemas.enable": "false",
		}})
	must(t, err)
	killOnCleanup(t, worker)

	changes := newClient(t, server.Addr(), kgo.ConsumeTopics(prefix+".public.orders"))
	expectChanges(t, changes, "Struct{id=1} r:tea", "Struct{id=2} r:rice")
	db.Query(t, `INSERT INTO orders VALUES (3, 'salt'); UPDATE orders SET item = 'coffee' WHERE id = 1;
		DELETE FROM orders WHERE id = 2`)
	expectChanges(t, changes, "Struct{id=3} c:salt", "Struct{id=1} u:coffee", "Struct{id=2} d:", "Struct{id=2} tombstone")

	db.Query(t, "INSERT INTO uncaptured VALUES (0)")
	lsn := db.Query(t, "SELECT pg_current_wal_lsn()")
	await(t, worker, func() error {
		db.Query(t, "INSERT INTO uncaptured VALUES (0)")
		if db.Query(t, "SELECT confirmed_flush_lsn > '"+lsn+"' FROM pg_replication_slots") != "t" {
			return fmt.Errorf("the replication slot has not passed %s", lsn)
		}
		return nil
	})
	consume(t, newClient(t, server.Addr(), kgo.ConsumeTopics("__debezium-heartbeat."+prefix)), 2)

	// A rejected heartbeat would have stopped the task.
	db.Query(t, "INSERT INTO orders VALUES (4, 'oil')")
	expectChanges(t, changes, "Struct{id=4} c:oil")
}

// expectChanges checks cl's next change events, each written as "key operation:item".
func expectChanges(t *testing.T, cl *kgo.Client, want ...string) {
	t.Helper()
	var got []string
	for _, r := range consume(t, cl, len(want)) {
		if r.Value == nil {
			got = append(got, fmt.Sprintf("%s tombstone", r.Key))
			continue
		}
		var event struct {
			Op    string
			After struct{ Item string }
		}
		must(t, json.Unmarshal(r.Value, &event))
		got = append(got, fmt.Sprintf("%s %s:%s", r.Key, event.Op, event.After.Item))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got changes %q, want %q", got, want)
	}
}
