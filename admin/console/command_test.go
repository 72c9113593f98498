package console

import (
	"io/fs"
	"maps"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
)

func TestCommandIsQuotedForAShell(t *testing.T) {
	got := felixctl("pub").arg("orders").arg("-it's $HOME").flag("key", "a b").flag("unset", "").on("whole", true).String()
	if want := `felixctl pub --key 'a b' --whole -- orders '-it'\''s $HOME'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := quoteWord("a\r\n'\\\x1b\xff1"), `$'a\015\012\047\134\033\3771'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// sampleForm has a value for each field and path parameter of any action. Each of sampleVariants replaces some.
const sampleForm = "ns=shop&stream=orders&cache=sessions&group=billing&id=id-1&name=new&user=ann&subject=user:ann" +
	"&shards=3&replicas=3&replication=3&consistency=Quorum&max_age=7d&max_size=1GiB&key=k&value=5&shard=1&headers=a=b" +
	"&ttl=1m&delta=2&to=earliest&topic=orders&time=2026-01-31&offset=7&job=1:7&previewed=%7B%22offsets%22:%7B%220%22:5%7D%7D&destination=node-2" +
	"&source=node-1&role=role:a&roles=role:a&member=user:ann&allow=stream.subscribe&object=cluster:*" +
	"&config=retention.ms&before=7&max-attempts=3&max-in-flight=9&visibility=90s&backoff=&old-backoff=1s&dead-letter-topic=failed&order=key"

var sampleVariants = []string{
	"", "ephemeral=on&memory=on&kind=cache&to=latest&start=oldest&q=text&filter=key.id=1&schema=orders-value&key-schema=raw",
	"to=offset&start=offset&before=end",
	"to=shift&start=time&topic=&shards=",
}

func sampleRequest(variant string) *request {
	r := &request{
		console: &Console{opts: Options{Now: time.Now}}, session: &session{tenant: "default"},
		http: httptest.NewRequest("GET", "/?"+variant+"&"+sampleForm, nil),
	}
	for name, values := range r.http.URL.Query() {
		r.http.SetPathValue(name, values[0])
	}
	return r
}

// TestConsoleCommandsAreValid in cmd/felixctl parses the file that this test checks.
func TestShownCommandsAreListed(t *testing.T) {
	schema := &schemaPage{schemaVersion: schemaVersion{Subject: "orders-value", Version: 2}}
	commands := map[string]bool{schemaList{}.Command(): true, schema.Command(): true}
	for _, variant := range sampleVariants {
		r := sampleRequest(variant)
		for _, s := range allScreens() {
			for _, a := range s.actions {
				commands[a.command(r).String()] = true
			}
		}
		commands[listSchedulesCommand(r).String()], commands[setScheduleCommand(r).String()] = true, true
		shown := shownRecords{}.add([]row{{Shard: 1, Offset: 8}, {Shard: 1, Offset: 7}})
		inMemory, _ := memoryCommand(r, 3)
		for _, c := range []string{tailCommand(r).String(), shown.commands(r), searchCommand(r, shown, true), inMemory} {
			commands[c] = true
		}
	}
	files, _ := fs.Glob(assets, "templates/*.html")
	parts, _ := fs.Glob(assets, "templates/*/*.html")
	for _, file := range append(files, parts...) {
		for _, match := range regexp.MustCompile(`"(felixctl [^"]*)"}}`).FindAllStringSubmatch(testutil.ReadFile(t, file), -1) {
			commands[match[1]] = true
		}
	}
	testutil.Golden(t, "testdata/commands.txt", strings.Join(slices.Sorted(maps.Keys(commands)), "\n")+"\n")
}
