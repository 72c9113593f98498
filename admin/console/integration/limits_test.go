package integration

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// stallUpload starts a large form and never sends its body. It returns once the form has a slot.
func (b *browser) stallUpload() {
	req := b.newRequest(http.MethodPost, "/streams")
	conn := must[net.Conn](b.t)(new(net.Dialer).DialContext(b.t.Context(), "tcp", req.Host))
	b.t.Cleanup(func() { _ = conn.Close() })
	req.Header.Set("Content-Length", "1000000")
	req.Header.Set("Expect", "100-continue") // the server responds when the handler reads the body
	for _, cookie := range b.client.Jar.Cookies(req.URL) {
		req.AddCookie(cookie)
	}
	must[int](b.t)(fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: %s\r\n", req.URL.Path, req.Host))
	must[int](b.t)(0, req.Header.Write(conn))
	must[int](b.t)(fmt.Fprint(conn, "\r\n"))
	if status := must[string](b.t)(bufio.NewReader(conn).ReadString('\n')); status != "HTTP/1.1 100 Continue\r\n" {
		b.t.Fatalf("the upload got %q", status)
	}
}

func TestStalledUploadsDoNotBlockOtherUsers(t *testing.T) {
	testutil.Slow(t)
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	publishValues(t, node, "orders", []byte("content"))
	for _, user := range []string{"ann", "bob", "cat"} { // together they take all slots of the tenant
		signIn(t, node, user, createUser(t, node, user, readStreams)).stallUpload()
	}
	signInByLink(t, node).get("/streams/default/orders/records/0/0/value").want(http.StatusOK, "content")
	if n := metric(t, node, `felix_console_rejected_total{reason="limit"}`); n == 0 {
		t.Error("no interrupted upload was counted")
	}
}
