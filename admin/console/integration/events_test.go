package integration

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// listener reads an event stream.
type listener struct {
	t     testing.TB
	lines *bufio.Reader
	close func()

	position string // of the latest event that had one
}

func (b *browser) listen(path string) *listener {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Minute)
	req := b.newRequest(http.MethodGet, path).WithContext(ctx)
	req.Header.Set("Accept", "text/event-stream")
	resp, err := b.client.Do(req)
	if err != nil {
		b.t.Fatal(err)
	}
	l := &listener{t: b.t, lines: bufio.NewReader(resp.Body), close: func() { cancel(); _ = resp.Body.Close() }}
	b.t.Cleanup(l.close)
	return l
}

// until returns the events up to the first one that contains text, as a page.
func (l *listener) until(text string) page {
	l.t.Helper()
	p := page{t: l.t, status: http.StatusOK}
	for {
		line, err := l.lines.ReadString('\n')
		if err != nil {
			l.t.Fatalf("no event contains %q: %v\n%s%s", text, err, p.main(), line)
		}
		var event struct{ Mode, HTML, Error, Position string }
		if json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &event) == nil {
			l.position = cmp.Or(event.Position, l.position)
			content := "[" + event.Mode + "] " + strings.Join(strings.Fields(event.HTML), " ") + event.Error
			if p.body += content; strings.Contains(content, text) {
				return p
			}
		}
	}
}

// metric returns the value of one series, or 0.
func metric(t testing.TB, node *servertest.Server, series string) float64 {
	b := newBrowser(t, node)
	b.base = "http://" + node.Addrs().Metrics
	_, rest, _ := strings.Cut(b.get("/metrics").body, "\n"+series+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, _ := strconv.ParseFloat(text, 64)
	return value
}

func TestEventStreamsAreLimitedAndEndWithTheirConnection(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signInByLink(t, node)
	const path = "/streams/default/orders/tail/events"
	var tails []*listener
	for i, name := range []string{"ann", "bob"} {
		secret := createUser(t, node, name, readStreams)
		first := signIn(t, node, name, secret)
		for range []int{49, 7}[i] { // seven eighths of what the others leave
			tails = append(tails, first.listen(path))
		}
		signIn(t, node, name, secret).get(path).want(http.StatusServiceUnavailable, "too many live views")
	}
	tails = append(tails, b.listen(path))
	for _, tail := range tails {
		tail.close()
	}
	testutil.Eventually(t, "the streams have ended", func() bool { return metric(t, node, "felix_console_event_streams") == 0 })
	b.listen(path).until("Live")
	node.Stop() // fails if the open stream keeps the API from draining
}
