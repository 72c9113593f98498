package tour

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// workerPrelude defines work, which runs a worker until it has printed and acknowledged a new job.
const workerPrelude = `make run
work() {
  felixctl pub images "$1.png"
  "${@:2}" >worker.log 2>&1 &
  until grep "resizing $1.png" worker.log && felixctl queue describe images resizers --json | grep -E '"lag": ?0'; do
    kill -0 $! || { cat worker.log; false; }
    sleep 0.1
  done
  kill $!; wait $! || true
}
`

func TestQueueGuideWorks(t *testing.T) {
	commands := map[string]string{
		"java":   fmt.Sprintf(`work java java -XX:TieredStopAtLevel=1 -cp '%s/*' worker.java`, harness.KafkaJars()),
		"python": `work python "$ROOT/compat/.cache/venv/bin/python" -u worker.python`,
		"go":     `HOME=$BUILD_HOME go -C "$ROOT" build -o "$PWD/worker" "$PWD/worker.go"; work go ./worker`,
	}
	page := testutil.ReadFile(t, "../../docs/guides/queues.md") +
		testutil.ReadFile(t, "../../docs/guides/share-consumers.md")
	var script strings.Builder
	for _, m := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(page, -1) {
		switch language, code := m[1], m[2]; {
		case language == "sh":
			script.WriteString(code)
		case strings.Contains(code, "import "): // a complete program
			fmt.Fprintf(&script, "cat >worker.%s <<'EOF'\n%sEOF\n%s\n", language, code, commands[language])
		}
	}
	out := run(t, workerPrelude+script.String())
	for language := range commands {
		if !strings.Contains(out, "resizing "+language+".png") {
			t.Errorf("the %s worker did not run", language)
		}
	}
}
