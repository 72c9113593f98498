package console

import (
	"errors"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// mutations lists every action of the console: its page, its name, and fields that an administrator could submit.
const mutations = `
/streams                                 create    name=other
/streams/default/tickets/publish         publish   value=x schema=raw
/streams/default/tickets/settings        configure consistency=Quorum
/streams/default/tickets/settings        delete    confirm=tickets previewed={}
/streams/default/tickets/settings        set-config config=retention.ms value=1h
/streams/default/tickets/settings        reset-config config=retention.ms
/streams/default/tickets/settings        add-shards shards=2
/streams/default/tickets/trim?before=5   trim      confirm=tickets previewed={"offsets":{"0":5}}
/groups/support                          delete    confirm=support previewed={}
/groups/support/reset?to=latest          apply     confirm=support previewed={}
/transactions?id=refunds-1               abort     confirm=refunds-1
/queues/default/tickets/agents           delete    confirm=agents previewed={}
/queues/default/tickets/agents/seek      apply     confirm=agents previewed={"offsets":{"0":5}}
/queues/default/tickets/agents/dead-letters redrive job=0:0
/queues/default/tickets/agents/dead-letters discard job=0:0 confirm=0:0
/caches                                  create    name=other
/caches/default/prices                   put       key=pear value=2
/caches/default/prices                   delete    confirm=prices previewed={}
/caches/default/prices/entry?key=apple   put       version=0 value=2
/caches/default/prices/entry?key=apple   add       delta=1
/caches/default/prices/entry?key=apple   delete    confirm=apple previewed={}
/nodes/node-2                            undrain
/nodes/node-2                            remove    confirm=node-2
/nodes/node-2/drain                      drain     confirm=node-2
/moves                                   pause
/moves                                   resume
/moves                                   rebalance
/moves                                   move      name=tickets destination=node-2
/moves                                   cancel    name=tickets
/access                                  create    name=other
/access/users/viewer                     rotate
/access/users/viewer                     finish    confirm=viewer
/access/users/viewer                     cancel    confirm=viewer
/access/users/viewer                     delete    confirm=viewer previewed={}
/access/roles                            grant     subject=user:viewer allow=tenant.manage object=tenant:default
/access/roles/user:viewer                revoke    allow=node.view object=cluster:* confirm=node.view
/access/roles/user:viewer                assign    role=role:tenant-admin
/access/roles/role:tenant-admin          add-member member=user:viewer
/access/roles/user:viewer                unassign  role=role:tenant-admin confirm=role:tenant-admin`

func TestReadOnlyUserSeesDataAndChangesNothing(t *testing.T) {
	shared.run(t, "felixctl stream create tickets; felixctl stream create salaries; felixctl cache create prices")
	producer := shared.kafka(t)
	produce(t, producer, "tickets", 1, 10)
	commit(t, producer, "support", "tickets", 4)
	shared.run(t, `felixctl cache put prices apple 0.95
		felixctl queue poll tickets agents; felixctl queue reject tickets agents 0:0`)
	// Unlike kafka.read, Kafka's describe permission does not allow committing offsets.
	secret := shared.createUser(t, "viewer", `--grant stream.subscribe:tickets \
		--grant cache.read:prices --grant 'node.view:cluster:*' --grant rbac.view:tenant:default \
		--grant kafka.describe:kafka-group:default/support --grant group.consume:default/tickets/agents`)
	p := signIn(t, shared.url(0), "viewer", secret)

	for path, want := range map[string]string{
		"/": "Nodes responding", "/streams": "tickets", "/streams/default/tickets": `"order":1009`,
		"/groups/support": "Total lag 6", "/queues/default/tickets/agents/dead-letters": `"order":1000`,
		"/caches": "prices", "/caches/default/prices": "apple 0.95", "/nodes/node-2": "Heartbeat", "/moves": "Throttle",
		"/access/roles/user:viewer": "own rule", "/mirrors": "No mirrors yet",
		"/access": "You may not manage users", "/access/me": "stream:default/default/tickets stream.subscribe",
	} {
		p.open(path)
		p.see(want)
		p.seeNo("main .danger, .actions .primary", "")
	}
	p.open("/streams")
	p.seeNo("tr", "salaries")
	p.open("/streams/default/salaries")
	p.see("permission")
	p.screenshot("forbidden")

	const state = `felixctl stream info tickets -o json; felixctl group describe support -o json
		felixctl queue describe tickets agents -o json; felixctl cache keys prices; felixctl cache get prices apple
		felixctl user show viewer; felixctl user ls; felixctl stream ls; felixctl cache ls`
	before := shared.run(t, state)
	for line := range strings.Lines(strings.TrimSpace(mutations)) {
		path, form, _ := strings.Cut(line, " ")
		fields := strings.Fields("action " + strings.ReplaceAll(form, "=", " "))
		expectDenied(p, path, fields)
		expectCommandDenied(p, path, fields, secret)
	}
	if after := shared.run(t, state); after != before {
		t.Errorf("got\n%s\nwant\n%s", after, before)
	}
}

// expectDenied submits a form that the page does not offer, so that only the server can reject it.
func expectDenied(p *page, path string, fields []string) {
	p.Helper()
	got := p.fetch(path, fields...)
	message := regexp.MustCompile(`role="alert">[^<]+`).FindString(got)
	if !strings.HasPrefix(got, "403 ") && (!strings.HasPrefix(got, "422 ") || !strings.Contains(message, "permission")) {
		p.Errorf("%s %v: got %.3s %s", path, fields, got, message)
	}
}

// expectCommandDenied runs the form's felixctl command. An invalid command would fail with a usage error instead.
func expectCommandDenied(p *page, path string, fields []string, secret string) {
	p.Helper()
	shown := p.fetch(path, append(fields, "show_command", "1")...)
	command := html.UnescapeString(regexp.MustCompile(`felixctl [^<]+`).FindString(shown))
	if strings.Contains(command, "retention.ms") {
		command += " --yes" // felixctl asks first, because this user may not preview the change
	}
	file := filepath.Join(p.TempDir(), "secret")
	check(p.T, os.WriteFile(file, []byte(secret), 0o600))
	_, err := shell(p.T, shared.DevFile("felixctl.toml"),
		strings.Replace(command, "felixctl ", "felixctl --user viewer --secret-file "+file+" ", 1))
	const exitRejected = 4
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != exitRejected {
		p.Errorf("%s %v: %q: got %v, want exit status %d", path, fields, command, err, exitRejected)
	}
}
