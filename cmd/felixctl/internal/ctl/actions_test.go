package ctl

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// slowUser is a terminal's input that runs meanwhile before it confirms.
type slowUser struct {
	meanwhile func()
	answer    *strings.Reader
}

func (u *slowUser) Read(p []byte) (int, error) {
	if u.answer == nil {
		u.meanwhile()
		u.answer = strings.NewReader("y\n")
	}
	return u.answer.Read(p)
}

// confirmAfter runs a command on a terminal, and calls meanwhile while its question is open.
func confirmAfter(t *testing.T, meanwhile func(), status int, line, flag string, parts ...string) {
	t.Helper()
	var out bytes.Buffer
	user := &slowUser{meanwhile: meanwhile}
	got := Main(memnet.Context(t), cli.Process{
		Args: append(strings.Fields(line), flag), In: user, Out: &out, Err: &out, InTerminal: true, OutTerminal: true,
	})
	if got != status || user.answer == nil {
		t.Errorf("%s: got status %d, want a question and status %d\n%s", line, got, status, &out)
	}
	for _, part := range parts {
		if !strings.Contains(out.String(), part) {
			t.Errorf("%s: no %q in\n%s", line, part, &out)
		}
	}
}

func TestConfirmedCommandLeavesARecreatedTopicAlone(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	create := func() {
		run(cli.ExitOK, "topic create t --partitions 1")
		run(cli.ExitOK, "produce t a --count 3")
		run(cli.ExitOK, "queue seek t g earliest --yes")
	}
	recreate := func() {
		run(cli.ExitOK, "topic delete t --yes")
		create()
	}
	create()
	onTopics := []string{"topic trim t --before 2", "topic delete t", "topic set t --retention-bytes 1"}
	for flag, lines := range map[string][]string{
		s.configFlag(): append(onTopics, "queue seek t g latest", "queue delete t g"), s.brokersFlag(): onTopics,
	} {
		for _, line := range lines {
			confirmAfter(t, recreate, cli.ExitRejected, line, flag, "created again")
			run(cli.ExitOK, "queue ls -o json", `"lag": 3`)
		}
	}
	confirmAfter(t, func() {}, cli.ExitOK, onTopics[0], s.brokersFlag(), "trimmed")
}

func TestTrimCountsTheUnfinishedJobsThatItDeletes(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 1")
	run(cli.ExitOK, "produce t later --delay 1h")
	run(cli.ExitOK, "produce t now --count 5")
	run(cli.ExitOK, "queue poll t g --count 3")
	run(cli.ExitOK, "queue ack t g 0:1")
	run(cli.ExitOK, "queue reject t g 0:2")
	run(cli.ExitOK, "queue cancel t g 0:4")
	run(cli.ExitUsage, "topic trim t --before 1", "1 record from t", "up to 1 unfinished job, pass")
	run(cli.ExitUsage, "topic trim t --before 5", "5 records from t", "up to 2 unfinished jobs and 1 dead letter")
	run(cli.ExitUsage, "topic delete t", "(6 records), including up to 3 unfinished jobs")
	redrive := func() { run(cli.ExitOK, "queue redrive t g 0:2") }
	confirmAfter(t, redrive, cli.ExitRejected, "topic trim t --before 5", s.configFlag(), "up to 3 unfinished jobs")
	run(cli.ExitOK, "topic trim t --before 5 --yes", "included up to 3 unfinished jobs")
}

func TestConfirmedSeekKeepsTheJobsThatArriveDuringTheQuestion(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 1")
	run(cli.ExitOK, "produce t a --count 2")
	run(cli.ExitOK, "queue poll t g")
	run(cli.ExitOK, "queue reject t g 0:0")
	run(cli.ExitOK, "queue redrive t g 0:0")
	confirmAfter(t, func() { run(cli.ExitOK, "produce t new") }, cli.ExitOK, "queue seek t g latest", s.configFlag(),
		"skipping up to 2 unfinished jobs", "returning 1 redriven job to the dead letters")
	run(cli.ExitOK, "queue poll t g", "0:2@")
	run(cli.ExitUsage, "queue seek t g earliest --force", "delivering up to 2 finished jobs again")
}

func TestQueueCommandsRequireTheControlAPI(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run, native := runner(t, s.configFlag()), runner(t, s.configFlag(), "--brokers="+s.Addrs().Native)
	run(cli.ExitOK, "topic create t --partitions 2")
	run(cli.ExitOK, "produce t a --partition 1")
	run(cli.ExitOK, "queue seek t g earliest --yes")
	native(cli.ExitRejected, "queue seek t g latest --yes --force", "requires the control API", "--controlplane-url")
	native(cli.ExitRejected, "queue delete t g --yes --force", "requires the control API")
	run(cli.ExitOK, "queue ls -o json", `"lag": 1`)
}

func TestActionNeverUsesTheControlTokenOfAnotherPrincipal(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 1")
	run(cli.ExitOK, "queue seek t g earliest --yes")
	reader := mintToken(t, s.devDir(), func(c *auth.Claims) { c.Audience = auth.AudienceBroker },
		"stream.subscribe:stream:default/default/t")
	run(cli.ExitRejected, "queue delete t g --yes --token="+reader, "not that of the listener's user")
	run(cli.ExitOK, "queue describe t g")
}

func TestDeletionOfAnEmptyTopicSparesRecordsThatArriveDuringTheQuestion(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 1")
	produce := func() { run(cli.ExitOK, "produce t a") }
	confirmAfter(t, produce, cli.ExitRejected, "topic delete t", s.configFlag(), "(0 records)", "(1 record)")
	confirmAfter(t, produce, cli.ExitOK, "topic delete t", s.configFlag(), "(1 record)")
}

func TestCommandStopsIfTheControlAPIRejectsItsPreview(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 1 --config retention.ms=5000")
	run(cli.ExitOK, "produce t a")
	run(cli.ExitOK, "queue seek t g earliest --yes")
	config, err := os.ReadFile(s.FelixctlConfig())
	testutil.Must(t, err)
	path := regexp.MustCompile(`controlplane_token_file = "(.*)"`).FindSubmatch(config)[1]
	own, err := os.ReadFile(string(path))
	testutil.Must(t, err)
	signed := string(own[:bytes.LastIndexByte(own, '.')])
	other := mintToken(t, s.devDir(), nil, "stream.manage:stream:default/default/t")
	claims, err := auth.ParseUnverified(strings.TrimSpace(string(own)))
	testutil.Must(t, err)
	narrower := mintToken(t, s.devDir(), func(c *auth.Claims) { c.Principal = claims.Principal },
		"stream.subscribe:stream:default/default/t")
	lines := []string{
		"topic set t -c retention.ms=1000", "topic trim t --before end", "topic delete t", "queue seek t g latest --force",
		"queue delete t g --force", "group delete g --force", "cluster config set log.retention.ms=1",
	}
	for _, token := range []string{narrower, signed + other[strings.LastIndexByte(other, '.'):]} {
		testutil.Must(t, os.WriteFile(string(path), []byte(token), 0o600))
		for _, line := range lines {
			run(cli.ExitRejected, line+" --yes")
		}
	}
	testutil.Must(t, os.WriteFile(string(path), []byte(other), 0o600))
	run(cli.ExitUsage, "topic delete t", "cannot count the unfinished jobs", "not that of the listener's user")
	testutil.Must(t, os.WriteFile(string(path), own, 0o600))
	run(cli.ExitOK, "queue ls -o json", `"lag": 1`)
}

func TestChangeOfRetentionCountsTheRecordsThatItDeletes(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run := runner(t, s.configFlag())
	run(cli.ExitOK, "topic create t --partitions 2 -c retention.ms=-1")
	for p := range 2 {
		old := fmt.Sprintf(`{"timestamp_ms":%d,"partition":%d,"value":"a"}`, time.Now().Add(-48*time.Hour).UnixMilli(), p)
		for range 3 {
			run(cli.ExitOK, "produce t --format json "+old)
		}
		run(cli.ExitOK, fmt.Sprint("produce t new --count 2 --partition ", p))
	}
	for change, want := range map[string]string{
		"retention.ms=30d": "", "retention.bytes=1MB": "", "max.message.bytes=5000": "",
		"retention.ms=1d": "up to 6 records of t", "retention.bytes=1": "up to 10 records of t",
		"retention.ms=1d -c retention.bytes=1": "up to 10 records of t", "cleanup.policy=compact": "up to 10 records of t",
	} {
		var out bytes.Buffer
		status := Main(memnet.Context(t), cli.Process{
			Args: append(strings.Fields("topic set t -c "+change), s.configFlag()), In: strings.NewReader("n\n"),
			Out: &out, Err: &out, InTerminal: true, OutTerminal: true,
		})
		if (status == cli.ExitOK) != (want == "") || !strings.Contains(out.String(), want) {
			t.Errorf("%s: got status %d, want %q in\n%s", change, status, want, &out)
		}
	}
	run(cli.ExitUsage, "cluster config set log.retention.bytes=1", "change the defaults")
	run(cli.ExitOK, "topic set t -c retention.ms=1d", "up to 6 records of t") // a script is only warned
}
