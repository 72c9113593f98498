package ctl

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
)

// A new command needs a decision: if it can delete or skip data that the user has not named, it needs a count.
func TestEveryCommandThatDeletesDataShowsACount(t *testing.T) {
	s := newServer(t)
	run := runner(t, s.configFlag())
	for _, line := range []string{
		"topic create t --partitions 1", "produce t a --count 3", "queue poll t q", "queue reject t q 0:0", "cache create c",
		"cache put c k v", "group reset-offsets g --topic t --to-earliest --execute", "tenant create acme",
	} {
		run(cli.ExitOK, line)
	}
	counted := map[string][2]string{
		"topic delete":         {"t", "3 records"},
		"topic trim":           {"t --before 2", "2 records"},
		"topic set":            {"t --retention-bytes 1", "up to 3 records"},
		"topic config":         {"t --set cleanup.policy=compact", "up to 3 records"},
		"cluster config set":   {"log.retention.bytes=1", "up to 3 records of t"},
		"cluster config reset": {"log.retention.bytes", "change the defaults"},
		"queue seek":           {"t q latest", "2 unfinished jobs"},
		"queue delete":         {"t q", "1 dead letter"},
		"queue discard":        {"t q --all", "1 dead letter"},
		"group delete":         {"g", "offset"},
		"group delete-offsets": {"g --topic t", "1 committed offset"},
		"cache rm":             {"c", "up to 1 key"},
		"namespace rm":         {"default", "1 topic (3 records) and 1 cache (up to 1 key)"},
		"tenant rm":            {"acme", "0 topics"},
	}
	for name, c := range counted {
		run(cli.ExitUsage, name+" "+c[0], c[1], "--yes")
	}
	others := strings.Split(strings.Join([]string{
		// These show their own counts, and need more than one node to have any.
		"backup prune,group reset-offsets,mirror failover,mirror promote,node drain,node rm,placement abandon,placement move," +
			"placement rebalance,topic accept-loss,usage release",
		// These delete only what their arguments name.
		"cache del,cache expire,cache put,cache txn,counter del,counter expire,queue ack,queue cancel,queue reject," +
			"schedule rm,schema rm,txn abort",
		// These keep all records, jobs and keys.
		"acl add,acl copy,acl ls,acl rm,backup create,backup ls,backup verify,bench fanout,bench ingest,bench latency," +
			"cache create,cache describe,cache get,cache keys,cache ls,cache scan,cache set,cache ttl,cache watch," +
			"cluster config ls,cluster status,cluster take-over-bucket,completions,consume,context add,context current," +
			"context ls,context rm,context use,context validate,controller ls,controller rm,counter add,counter get," +
			"counter ls,counter ttl,features finalize,features ls,group describe,group list,inspect partition," +
			"inspect subs,issuer add,issuer ls,issuer principal,issuer revoke,issuer rm,key activate,key create,key ls," +
			"key rm,login,man,mirror create,mirror describe,mirror ls,mirror pause,mirror resume,mirror rm,mirror set," +
			"namespace create,namespace ls,node add,node advertise,node info,node ls,node revoke,node undrain," +
			"partition ls,placement cancel,placement moves,placement pause,placement plan,placement replication," +
			"placement resume,placement throttle,produce,queue dead-letters,queue describe,queue jobs,queue ls,queue move," +
			"queue nack,queue poll,queue redrive,queue set,quota client ls,quota client rm,quota client set,quota ls," +
			"quota rm,quota set,rbac grouping add,rbac grouping ls,rbac grouping rm,rbac policy add,rbac policy ls," +
			"rbac policy rm,schedule describe,schedule ls,schedule pause,schedule resume,schedule run,schedule set," +
			"schema check,schema compatibility,schema import,schema ls,schema mode,schema register,schema show," +
			"tenant create,tenant info,tenant ls,token mint,token show,topic add-partitions,topic create,topic describe," +
			"topic list,topic verify,topology,txn describe,txn list,usage ls,user create,user explain,user grant,user ls," +
			"user revoke,user rm,user rotate,user set-password,user show,version",
	}, ","), ",")
	for c := range visibleCommands((&app{&cli.App{}}).root()) {
		name := strings.TrimPrefix(c.CommandPath(), "felixctl ")
		if _, ok := counted[name]; c.Runnable() && !c.HasSubCommands() && ok == slices.Contains(others, name) {
			t.Errorf("%s must be in one of the lists", name)
		}
	}
}

func TestDiscardAllSparesTheDeadLettersThatArriveDuringTheQuestion(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 2")
	run(cli.ExitOK, "produce t a --count 3 --partition 0")
	run(cli.ExitOK, "produce t a --partition 1")
	run(cli.ExitOK, "queue poll t g --count 4")
	run(cli.ExitOK, "queue reject t g 0:1")
	reject := func() { run(cli.ExitOK, "queue reject t g 0:0 0:2 1:0") }
	confirmAfter(t, reject, cli.ExitOK, "queue discard t g --all", s.configFlag(), "1 dead letter", "discarded 1 job")
	run(cli.ExitOK, "queue dead-letters t g", "0:0", "0:2", "1:0")
	run(cli.ExitOK, "queue cancel t g 0:0", "is a dead letter")
}

func TestBlockedJobNamesItsBlocker(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create t --partitions 1")
	run(cli.ExitOK, "queue set t g --order key")
	for _, key := range []string{"a", "b", "b", "a", "c"} {
		run(cli.ExitOK, "produce t x --key "+key)
	}
	run(cli.ExitOK, "queue poll t g --count 3")
	run(cli.ExitOK, "queue jobs t g 0:2", "blocked by 0:1")
	run(cli.ExitOK, "queue jobs t g 0:3 -o json", `"blocker": 0`)
	run(cli.ExitRejected, "queue set t g --visibility 13h", "that is 13 h", "12 h")
}

func TestTrimOfAllPartitionsIgnoresAnEmptyOne(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	for i, flag := range []string{s.configFlag(), s.brokersFlag()} {
		run, topic := runner(t, flag), fmt.Sprint("t", i)
		run(cli.ExitOK, "topic create "+topic+" --partitions 2")
		run(cli.ExitOK, "produce "+topic+" a --count 3 --partition 1")
		run(cli.ExitRejected, "topic trim "+topic+" --before 4 --yes", "ends at offset 3")
		run(cli.ExitOK, "topic trim "+topic+" --before 2 --yes", "trimmed")
	}
}

func TestManyPartitionsAreAskedAboutOnATerminal(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	runner(t, s.configFlag())(cli.ExitOK, "topic create t")
	for _, line := range []string{"topic create wide -p 100000", "topic add-partitions t --count 100000"} {
		var out bytes.Buffer
		status := Main(memnet.Context(t), cli.Process{
			Args: append(strings.Fields(line), s.configFlag()), In: strings.NewReader("n\n"),
			Out: &out, Err: &out, InTerminal: true, OutTerminal: true,
		})
		if status == cli.ExitOK || !strings.Contains(out.String(), "100000 partitions, which") {
			t.Errorf("%s: got status %d and\n%s", line, status, &out)
		}
	}
}

func TestLowerRetentionIsAskedAboutIfTheServerCountsNoRecords(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	runner(t, s.configFlag())(cli.ExitOK, "topic create t")
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.Addrs().API})
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/change") {
			fmt.Fprint(w, `{"summary":"change t","unfinished_jobs":0,"request":{}}`)
		} else {
			proxy.ServeHTTP(w, r)
		}
	}))
	defer old.Close()
	confirmAfter(t, func() {}, cli.ExitOK, "topic set t --retention-secs 1 --controlplane-url="+old.URL, s.configFlag(),
		"retention.ms of t to 1000")
}
