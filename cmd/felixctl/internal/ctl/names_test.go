package ctl

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

func TestEveryCommandUsesTheTopicName(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "stream create shop.orders")
	for _, command := range []string{
		"pub @ x", "produce @ x", "sub @ --exit", "consume @ --exit", "topic describe @", "topology @",
		"shard ls --name @", "group reset-offsets g --topic @ --to-earliest", "bench ingest @ --records 1 --warmup 1",
	} {
		for _, name := range []string{"shop.orders", "orders -n shop", "shop.orders -n shop", "shop/orders -n other"} {
			if strings.HasPrefix(command, "shard") && strings.HasSuffix(name, "other") {
				continue // -n also filters this list
			}
			out := run(cli.ExitOK, strings.ReplaceAll(command, "@", name)+" --json").out
			if !strings.Contains(strings.ReplaceAll(out, " ", ""), `"topic":"shop.orders"`) {
				t.Errorf("%s with %s: got %s", command, name, out)
			}
		}
		run(cli.ExitUsage, strings.ReplaceAll(command, "@", "shop.orders -n eu"), "shop/orders", "eu.shop.orders")
	}
	run(cli.ExitOK, "queue poll shop.orders workers --json", `"value": "x"`)
	run(cli.ExitOK, "user create u")
	run(cli.ExitOK, "user grant u stream.publish:shop.orders", "stream:default/shop/orders")
	run(cli.ExitRejected, "placement abandon default shop.orders 0 --yes", "live leader")
}

func TestStreamWithoutTopicNameNeedsASlash(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitUsage, "topic create orders -n eu.west", "write eu.west/orders")
	run(cli.ExitOK, "topic create default/a.b")
	commands := []string{"pub a.b x", "produce a.b x", "queue poll a.b q", "topic delete a.b --yes"}
	for _, command := range commands {
		run(cli.ExitNotFound, command, "default/a.b")
	}
	run(cli.ExitOK, "topic create a.b")
	for _, command := range commands {
		run(cli.ExitUsage, command, "ambiguous", " a/b ", "default/a.b")
	}
	run(cli.ExitOK, "topic list", "\na.b ", "\ndefault/a.b ")
	run(cli.ExitOK, "produce a/b x")
	run(cli.ExitOK, "pub default/a.b x")
	run(cli.ExitUsage, "produce default/a.b x --protocol kafka", "cannot name")
	run(cli.ExitOK, "topic delete a/b default/a.b --yes")
}
