package tour

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// clientsPrelude substitutes the installed libraries for downloads. It also defines await, which runs a program until
// it has printed a line, and then interrupts it like Ctrl-C.
const clientsPrelude = `PATH=$PWD/bin:$ROOT/compat/.cache/venv/bin:$PATH
pip() { :; }
npm() { ln -s "$ROOT/compat/clients/node/node_modules" .; }
go() {
  [[ $1 == run ]] || return 0
  HOME=$BUILD_HOME command go -C "$ROOT/compat" build -o "$PWD/orders" "$PWD/$2"
  exec ./orders
}
await() {
  : >program.log
  ( # A background job ignores SIGINT by default.
    trap - INT
    if [[ $2 == go ]]; then "${@:2}"; else exec "${@:2}"; fi
  ) >program.log 2>&1 &
  until grep -Fx "$1" program.log; do kill -0 $! || { cat program.log; false; }; sleep 0.1; done
  kill -INT $!; wait $! || [[ $? == 130 ]]
}
`

// securedNode starts the single node of the production guide.
const securedNode = `felix init node-1@127.0.0.1
start serve --config felix-config/node-1/felix.yml --data-dir data
felixctl context add production --from felix-config/felixctl.toml --use
felixctl cluster status --wait
`

func TestClientsGuideWorks(t *testing.T) {
	page := testutil.ReadFile(t, "../../docs/guides/clients.md")
	page = regexp.MustCompile(`10\.0\.0\.\d`).ReplaceAllString(page, "127.0.0.1")
	section := func(heading string) string {
		_, rest, found := strings.Cut(page, "# "+heading+"\n")
		if !found {
			t.Fatalf("the guide has no section %q", heading)
		}
		text, _, _ := strings.Cut(rest, "\n##")
		return text
	}
	block := regexp.MustCompile("(?s)```\\w+\n(.*?)```")

	programs := fmt.Sprintf("ln -s '%s' libs\n", harness.KafkaJars())
	for _, language := range []string{"Java", "Python", "Node.js", "Go"} {
		text := section(language)
		file := regexp.MustCompile("Save this as `(.*?)`").FindStringSubmatch(text)[1]
		blocks := block.FindAllStringSubmatch(text, -1)
		// The last command runs the program, and those before it install its library.
		commands := strings.Split(strings.TrimSpace(blocks[1][1]), "\n")
		last := len(commands) - 1
		programs += fmt.Sprintf("cat >%s <<'EOF'\n%sEOF\n%s\nawait 'anna: tea from %s' %s\n",
			file, blocks[0][1], strings.Join(commands[:last], "\n"), language, commands[last])
	}
	programs += "[[ $(felixctl group list | grep -ci 'packers-.*empty') == 4 ]]\n" // all have left

	t.Run("development", func(t *testing.T) {
		run(t, clientsPrelude+"make run\n"+scriptOf(section("Start a development node"))+programs)
	})
	t.Run("TLS and password", func(t *testing.T) {
		// compat/production tests the other settings, and compat/native the Python token provider.
		javaSettings := block.FindAllStringSubmatch(section("Settings for tools"), -1)[1][1]
		tool := "cat >java.properties <<EOF\n" + strings.ReplaceAll(javaSettings, "SECRET", "$SASL_PASSWORD") + `EOF
echo scone | java -cp 'libs/*' org.apache.kafka.tools.ConsoleProducer --bootstrap-server "$BROKERS" \
  --topic orders --command-config java.properties 2>tool.log || { cat tool.log; false; }
felixctl consume orders --exit | grep scone
`
		run(t, clientsPrelude+securedNode+scriptOf(section("Connect with TLS and a password"))+programs+tool)
	})
}
