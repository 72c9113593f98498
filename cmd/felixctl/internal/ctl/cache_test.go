package ctl

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

func TestCacheDataCommands(t *testing.T) {
	testutil.SlowWithRace(t)
	config, dev := startDevNode(t)
	run := func(status int, line string, want ...string) {
		t.Helper()
		expectRun(t, status, "piped", append([]string{config}, strings.Fields(line)...), want...)
	}
	run(cli.ExitNotFound, "cache get c k", "no cache c")
	run(cli.ExitOK, "cache create c --shards 3")
	run(cli.ExitNotFound, "cache get c k", "does not exist")
	run(cli.ExitOK, "cache put c room1/a - --ttl 1h")
	run(cli.ExitOK, "cache put c other v")
	run(cli.ExitOK, "cache get c room1/a", "piped\n")
	run(cli.ExitOK, "cache get c other --json --namespace default", `"value": "v"`)
	run(cli.ExitOK, "cache keys c", "other\nroom1/a\n")
	run(cli.ExitOK, "cache watch c other --current --count 1", `put "other" "v"`)
	run(cli.ExitOK, "counter add c n -- -5", "-5")
	run(cli.ExitOK, "counter get c n", "-5")
	run(cli.ExitOK, "cache create m --durable=false")
	run(cli.ExitRejected, "counter add m n 1", "durable")
	run(cli.ExitOK, "cache put m volatile v")
	run(cli.ExitOK, "cache keys m", "volatile")
	run(cli.ExitOK, "cache expire c room1/a never")
	run(cli.ExitUsage, "cache expire c room1/a 0")
	run(cli.ExitOK, "cache ttl c room1/a", "never")
	run(cli.ExitOK, "cache scan c room", "piped")
	run(cli.ExitNotFound, "cache get c room1/a gone", "gone")
	run(cli.ExitOK, "counter add c brief 7 --ttl 90m30s")
	run(cli.ExitOK, "counter ls c b", "1h30m")
	run(cli.ExitOK, "counter del c brief", "deleted")
	run(cli.ExitNotFound, "counter ttl c brief")
	run(cli.ExitOK, "cache info c", "hash_tag")
	run(cli.ExitOK, "cache create plain --routing modulo")
	run(cli.ExitOK, "cache create plain", "already exists")
	run(cli.ExitRejected, "cache create plain --routing hash-tag", "routing is modulo")

	limited := " --token " + mintToken(t, dev, func(c *auth.Claims) { c.Audience = auth.AudienceBroker },
		"cache.read:cache:default/default/c/room1/*",
		"cache.write:cache:default/default/c/room1/*", "cache.read:cache:default/default/c/other")
	for _, line := range []string{
		"cache put c room1/b v", "cache keys c room1/", "cache get c other", "cache watch c other --current --count 1",
	} {
		run(cli.ExitOK, line+limited)
	}
	for _, line := range []string{
		"cache put c other v", "cache del c other", "counter add c other 1", "counter get c n", "cache get c room2/a",
		"cache get m other", "cache keys c room", "cache keys c other", "cache watch c room2/a",
	} {
		run(cli.ExitRejected, line+limited)
	}
	run(cli.ExitOK, "cache del c other", "deleted")
	run(cli.ExitOK, "cache del c other", "did not exist")
}

func TestCacheTransaction(t *testing.T) {
	config, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{config, "cache", "create", "c", "--shards", "8"})
	txn := []string{config, "cache", "txn", "c", "--json"}
	const script = "add {a}n 5 1h\ncheck {a}x absent\n\nput {a}x \"two words\"\nexpire {a}x 1h\ndel {a}y\nget {a}x\n"
	expectRun(t, cli.ExitOK, script, txn, `"value": 5`, `"value": "two words"`)
	expectRun(t, cli.ExitRejected, script, txn, "check {a}x absent")
	for _, bad := range []string{"get", "set k v", "put k two words", `put k "v`, "check k -1", "add k x"} {
		expectRun(t, cli.ExitUsage, "add {a}n 1\n"+bad, txn, "line 2")
	}
	expectRun(t, cli.ExitOK, "add {a}n 0", txn, `"value": 5`)
}

func TestTopicsAndCachesAcceptTheSameNames(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	for _, kind := range []string{"topic", "cache"} {
		run(cli.ExitOK, kind+" create new --partitions 2 --replication-factor 1")
		run(cli.ExitOK, kind+" create old --shards 2 --replication 1")
		run(cli.ExitOK, kind+" set new --replication-factor 1")
		run(cli.ExitOK, kind+" describe new", "partitions")
		run(cli.ExitOK, kind+" info old", "partitions")
	}
	for _, word := range []string{"partition", "shard"} {
		run(cli.ExitOK, word+" ls", "PARTITION", "topic")
		run(cli.ExitOK, "inspect "+word+" new --"+word+" 1", "new/1")
	}
}
