package integration

import (
	"strings"
	"testing"
)

func TestTraceContextBecomesHeadersUnlessTheRecordHasItsOwn(t *testing.T) {
	testHTTP(t, 1, func(_ *testing.T, c *httpCluster) {
		const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
		const copied = `"headers":[{"name":"traceparent","value":"` + parent + `"}`
		via := c.via[0]
		for _, w := range []struct{ request, body, parent, state, want string }{
			{"/records?partition=0", "v", parent, "a=b", copied + `,{"name":"tracestate","value":"a=b"}]`},
			{"/records?partition=0", "v", parent, strings.Repeat("x", 513), copied + "]"},
			{"/batch", `{"records":[{"partition":0,"value":"v"}]}`, parent, "", copied + "]"},
			{"/records?partition=0&header=traceparent:own", "v", parent, "a=b", `"headers":[{"name":"traceparent","value":"own"}]`},
			{"/records?partition=0", "v", "invalid", "a=b", `"headers":[]`},
			{"/records?partition=0", "v", "ff" + parent[2:], "", `"headers":[]`},
			{"/records?partition=0", "v", "00-" + strings.Repeat("0", 32) + parent[35:], "", `"headers":[]`},
			{"/records?partition=0", "v", parent[:36] + strings.Repeat("0", 16) + "-01", "", `"headers":[]`},
		} {
			written := via.Expect(200, "", "POST /topics/t"+w.request, w.body, "Traceparent: "+w.parent, "Tracestate: "+w.state).Body
			_, offset, _ := strings.Cut(written, `"offset":`)
			via.Expect(200, w.want, "GET /topics/t/partitions/0/records?from="+offset[:1], "")
		}
	})
}
