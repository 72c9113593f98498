package postgres

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness/pgtest"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/pgstore"
	"github.com/felixlog/felix/controller/storetest"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
)

const snapshotEntries = 30

func TestStore(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t)
	db.Query(t, "ALTER ROLE postgres SET synchronous_commit = off") // the store must override it
	for name, test := range map[string]func(*fixture){
		"conformance":      testConformance,
		"concurrent start": testConcurrentStart,
		"fencing":          testFencing,
		"unknown outcome":  testUnknownOutcome,
		"compaction":       testCompaction,
		"isolated leader":  testIsolatedLeader,
		"membership":       testMembership,
		"duplicate":        testDuplicateIsRejectedWithoutAWrite,
		"copied database":  testCopiedDatabaseDoesNotFollowTheOriginalLeader,
		"rollback":         testRollback,
		"new node":         testNewNodeDoesNotRefillWipedDatabase,
		"damage":           testDamage,
	} {
		t.Run(name, func(t *testing.T) { test(newFixture(t, db)) })
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is an empty schema.
type fixture struct {
	*testing.T
	db          *pgtest.Server
	schema, url string
}

func newFixture(t *testing.T, db *pgtest.Server) *fixture {
	schema := "s" + rand.Text()
	return &fixture{t, db, schema, db.Schema(t, schema)}
}

func (f *fixture) sql(text string) { f.db.Query(f.T, "SET search_path = "+f.schema+";"+text) }

// options has long timeouts, so that load causes no elections.
func (f *fixture) options(node ids.NodeID) pgstore.Options {
	ln, err := new(net.ListenConfig).Listen(f.Context(), "tcp", "127.0.0.1:0")
	must(f.T, err)
	peers, err := peer.Serve(ln, peer.Options{Node: node, AllowUnauthenticated: true})
	must(f.T, err)
	f.Cleanup(func() { _ = peers.Close() })
	return pgstore.Options{
		Database: pgstore.Database{URL: f.url, Timeout: time.Minute}, Node: node, Peers: peers,
		RPC: rpc.NewEndpoint(node, peers), LeaderTimeout: time.Hour, SnapshotEntries: snapshotEntries,
	}
}

type instance struct {
	*pgstore.Store
	storetest.Journal
}

func (f *fixture) tryOpen(opts pgstore.Options) (_ *instance, err error) {
	in := &instance{}
	initial := pgstore.NewCluster{ID: "cluster-" + string(opts.Node), Commands: [][]byte{[]byte(opts.Node)}}
	if in.Store, err = pgstore.Open(f.Context(), opts, &in.Journal, initial); err == nil {
		f.Cleanup(func() { must(f.T, in.Close()) })
	}
	return in, err
}

func (f *fixture) open(opts pgstore.Options) *instance {
	f.Helper()
	in, err := f.tryOpen(opts)
	must(f.T, err)
	return in
}

func (f *fixture) expectRejected(opts pgstore.Options, reason string) {
	f.Helper()
	if _, err := f.tryOpen(opts); !errors.Is(err, pgstore.ErrUnusable) || !strings.Contains(err.Error(), reason) {
		f.Fatalf("Open: %v, want %q", err, reason)
	}
}

func (f *fixture) propose(in *instance, count int) {
	f.Helper()
	for range count {
		_, err := in.Propose(f.Context(), []byte(rand.Text()))
		must(f.T, err)
	}
}

// awaitLeader returns the term in which one of the candidates leads.
func (f *fixture) awaitLeader(candidates ...*instance) (term uint64) {
	f.Helper()
	testutil.Eventually(f, "a leader", func() bool {
		return slices.ContainsFunc(candidates, func(in *instance) bool {
			l, _ := in.Leadership()
			term = l.Term
			return in.VerifyLeader(f.Context(), term) == nil
		})
	})
	return term
}

func (f *fixture) awaitCommands(in *instance, want ...string) {
	f.Helper()
	testutil.Eventually(f, fmt.Sprint("commands ", want), func() bool { return slices.Equal(in.Commands(), want) })
}

func testConformance(f *fixture) {
	storetest.Run(f.T, snapshotEntries,
		func(ctx context.Context, dir string, m controller.Machine, first [][]byte) (controller.Store, error) {
			opts := f.options("a")
			opts.URL = f.db.Schema(f.T, fmt.Sprintf("s%.8x", sha256.Sum256([]byte(dir))))
			return pgstore.Open(ctx, opts, m, pgstore.NewCluster{ID: "cluster", Commands: first})
		})
}

func testConcurrentStart(f *fixture) {
	var wg sync.WaitGroup
	all, errs := make([]*instance, 6), make([]error, 6)
	for i := range all {
		opts := f.options(ids.NodeID(fmt.Sprint("n", i)))
		wg.Go(func() { all[i], errs[i] = f.tryOpen(opts) })
	}
	wg.Wait()
	must(f.T, errors.Join(errs...))
	f.sql("INSERT INTO felix_schema VALUES (99); ALTER TABLE felix_head ADD newer int")
	for _, in := range append(all, f.open(f.options("older-release"))) {
		f.awaitCommands(in, all[0].Commands()[0])
	}
	f.awaitLeader(all...)
}

func testFencing(f *fixture) {
	a := f.open(f.options("a"))
	for _, operation := range []func(term uint64) error{
		func(term uint64) error { return a.VerifyLeader(f.Context(), term) },
		func(uint64) error { _, err := a.Propose(f.Context(), []byte("stale")); return err },
	} {
		term := f.awaitLeader(a)
		f.sql("UPDATE felix_head SET term = term + 1, leader = 'b'")
		if err := operation(term); !errors.Is(err, controller.ErrNotController) {
			f.Fatalf("deposed leader: %v, want ErrNotController", err)
		}
		f.sql("UPDATE felix_head SET leader = ''")
	}
	f.awaitLeader(a)
	f.awaitCommands(a, "a")
}

// testUnknownOutcome crashes Postgres while a committed append waits for a standby that does not exist.
func testUnknownOutcome(f *fixture) {
	a, b := f.open(f.options("a")), f.open(f.options("b"))
	term := f.awaitLeader(a)
	// The trigger holds the append, so that no poll is the first to wait for the standby.
	f.sql(`CREATE TABLE gate ();
		CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			WHILE NOT EXISTS (TABLE gate) LOOP PERFORM pg_sleep(0.01); END LOOP; RETURN NEW; END $$;
		CREATE TRIGGER hold BEFORE INSERT ON felix_log FOR EACH ROW EXECUTE FUNCTION hold()`)
	awaitWaiters := func(event, count string) {
		testutil.Eventually(f, count+" sessions in "+event, func() bool {
			return f.db.Query(f.T, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = '"+event+"'") == count
		})
	}
	setStandby := func(name string) {
		f.db.Query(f.T, "ALTER SYSTEM SET synchronous_standby_names = '"+name+"'")
		f.sql("SELECT pg_reload_conf()")
	}
	var wg sync.WaitGroup
	var err error
	wg.Go(func() { _, err = a.Propose(f.Context(), []byte("unknown")) })
	awaitWaiters("PgSleep", "1")
	setStandby("absent")
	awaitWaiters("SyncRep", "1")
	f.sql("INSERT INTO gate DEFAULT VALUES")
	awaitWaiters("SyncRep", "2")
	f.db.Crash(f.T)
	if wg.Wait(); !errors.Is(err, controller.ErrUnknownOutcome) || a.Ready() == nil {
		f.Errorf("Propose: %v, Ready: %v; want ErrUnknownOutcome and an error", err, a.Ready())
	}
	f.db.Restart(f.T)
	awaitWaiters("SyncRep", "2")
	if got := append(a.Commands(), b.Commands()...); slices.Contains(got, "unknown") {
		f.Error("an entry was applied before it was replicated")
	}
	setStandby("")
	f.awaitCommands(a, "a", "unknown")
	f.awaitCommands(b, "a", "unknown")
	if f.awaitLeader(a, b) <= term {
		f.Error("the term continued after the outage")
	}
}

func testCompaction(f *fixture) {
	a, b := f.open(f.options("a")), f.open(f.options("b"))
	// Failing polls keep b behind.
	f.sql("ALTER TABLE felix_members ADD CONSTRAINT cut CHECK (id <> 'b') NOT VALID")
	testutil.Eventually(f, "a trimmed log", func() bool {
		f.propose(a, snapshotEntries)
		return f.db.Query(f.T, "SELECT min(position) > 2 FROM "+f.schema+".felix_log") == "t"
	})
	f.sql("ALTER TABLE felix_members DROP CONSTRAINT cut")
	f.awaitCommands(b, a.Commands()...)
	must(f.T, a.Close())
	f.awaitLeader(b)
	f.propose(b, 1)
}

func testIsolatedLeader(f *fixture) {
	isolated, b, c := f.options("a"), f.options("b"), f.options("c")
	b.LeaderTimeout, c.LeaderTimeout = time.Second, time.Second
	f.awaitLeader(f.open(isolated))
	must(f.T, isolated.Peers.Close())
	f.awaitLeader(f.open(b), f.open(c))
}

func testMembership(f *fixture) {
	a, b := f.open(f.options("a")), f.open(f.options("b"))
	testutil.Eventually(f, "two members", func() bool { return len(a.Members()) == 2 && len(b.Members()) == 2 })
	must(f.T, a.Resign(f.Context()))
	f.awaitLeader(b)
	for _, id := range []ids.NodeID{"b", "unknown"} {
		if b.RemoveMember(f.Context(), id) == nil {
			f.Errorf("removed %s", id)
		}
	}
	must(f.T, a.Close())
	must(f.T, b.RemoveMember(f.Context(), "a"))
	if got := b.Members(); len(got) != 1 || got[0].ID != "b" {
		f.Errorf("members: %v, want b", got)
	}
}

func testDuplicateIsRejectedWithoutAWrite(f *fixture) {
	original := f.options("a")
	a := f.open(original)
	term := f.awaitLeader(a)
	moved := f.options("a")
	moved.Lease = time.Hour
	for _, opts := range []pgstore.Options{moved, original} {
		if _, err := f.tryOpen(opts); !errors.Is(err, peer.ErrDuplicateNode) {
			f.Fatalf("Open at %s: %v, want ErrDuplicateNode", opts.Peers.Addr(), err)
		}
	}
	must(f.T, a.VerifyLeader(f.Context(), term))

	// After an outage, the original's last poll is old although it is running.
	f.sql(`CREATE FUNCTION age() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			NEW.seen = NEW.seen - interval '1 hour'; RETURN NEW; END $$;
		CREATE TRIGGER age BEFORE UPDATE ON felix_members FOR EACH ROW EXECUTE FUNCTION ` + f.schema + `.age();
		UPDATE felix_members SET seen = seen`)
	if _, err := f.tryOpen(original); !errors.Is(err, peer.ErrDuplicateNode) {
		f.Fatalf("Open after an outage: %v, want ErrDuplicateNode", err)
	}

	// Neither a move after a clean stop nor a restart after a crash waits for the lease.
	must(f.T, a.Close())
	must(f.T, f.open(moved).Close())
	f.sql("UPDATE felix_members SET seen = clock_timestamp()")
	f.awaitLeader(f.open(moved))
}

func testCopiedDatabaseDoesNotFollowTheOriginalLeader(f *fixture) {
	must(f.T, f.open(f.options("a")).Close())
	must(f.T, f.open(f.options("b")).Close())
	f.sql(`UPDATE felix_members SET seen = clock_timestamp() - interval '1 minute';
		UPDATE felix_head SET leader = 'a', leader_addr = (SELECT addr FROM felix_members WHERE id = 'a')`)
	moved := f.options("b")
	moved.Lease = time.Second
	started := time.Now()
	if l, _ := f.open(moved).Leadership(); l.Leader != "" || time.Since(started) < moved.Lease {
		f.Errorf("after %v, the leader is %+v; want none, after the lease", time.Since(started), l)
	}
}

// testRollback checks that an instance that notices lost entries also stops those that cannot.
func testRollback(f *fixture) {
	for _, change := range []string{"position = position - 1", "hash = 'another history'"} {
		f := newFixture(f.T, f.db)
		a := f.open(f.options("a"))
		f.propose(a, 2)
		f.sql("UPDATE felix_head SET " + change)
		testutil.Eventually(f, "a halted database", func() bool {
			return f.db.Query(f.T, "SELECT halted FROM "+f.schema+".felix_head") != "" && a.Ready() != nil
		})
		f.expectRejected(f.options("new"), "rolled back")
	}
}

func testNewNodeDoesNotRefillWipedDatabase(f *fixture) {
	a, b := f.open(f.options("a")), f.options("b")
	testutil.Eventually(f, "a member", func() bool { return len(a.Members()) == 1 })
	b.Seeds = a.Members()
	f.sql("DELETE FROM felix_head; DELETE FROM felix_log")
	f.expectRejected(b, "holds no metadata")
}

func testDamage(f *fixture) {
	for damage, reason := range map[string]string{
		"DROP TABLE felix_schema, felix_head, felix_log, felix_snapshot, felix_members": "holds no metadata",

		"TRUNCATE felix_head, felix_log, felix_snapshot": "holds no metadata",
		"TRUNCATE felix_head":                            "felix_head is missing",
		"TRUNCATE felix_log":                             "is missing",
		"UPDATE felix_head SET cluster_id = 'other'":     "belongs to cluster other",
		"UPDATE felix_head SET position = 5":             "rolled back to version 5",
		"UPDATE felix_head SET imported_at = 100":        "imported from version 0",
		"UPDATE felix_log SET command = 'x'":             "damaged",
		"UPDATE felix_snapshot SET state = 'x'":          "checksum",
	} {
		f := newFixture(f.T, f.db)
		a := f.open(f.options("a"))
		f.propose(a, snapshotEntries+2)
		must(f.T, a.Close())
		f.sql(damage)
		opts := f.options("a")
		opts.ClusterID, opts.Seen = "cluster-a", snapshotEntries
		f.expectRejected(opts, reason)
	}
}
