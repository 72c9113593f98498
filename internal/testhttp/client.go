package testhttp

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
)

// Client calls one node's HTTP API.
type Client struct {
	T       *testing.T
	Addr    string   // may start with "USER:SECRET@"
	Headers []string // of every request, as "Name: value"
}

// Response is the result of a request. Its status is 0 if there was no response.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// Call sends a request such as "GET /path".
func (c Client) Call(request, body string, headers ...string) Response {
	return c.do(c.newRequest(request, body, headers))
}

func (c Client) newRequest(request, body string, headers []string) *http.Request {
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(c.T.Context(), method, "http://"+c.Addr+path, strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	for _, h := range append(headers, c.Headers...) {
		name, value, _ := strings.Cut(h, ": ")
		req.Header.Add(name, value)
	}
	return req
}

func (c Client) do(req *http.Request) Response {
	dialer := network.DialerOr(memnet.Context(c.T), &net.Dialer{})
	resp, err := (&http.Transport{DisableKeepAlives: true, DialContext: dialer.DialContext}).RoundTrip(withBasicAuth(req))
	if err != nil {
		return Response{Body: err.Error()}
	}
	defer func() { _ = resp.Body.Close() }()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return Response{Body: err.Error()}
	}
	return Response{resp.StatusCode, resp.Header, string(data)}
}

func withBasicAuth(req *http.Request) *http.Request {
	if secret, ok := req.URL.User.Password(); ok {
		req.SetBasicAuth(req.URL.User.Username(), secret)
	}
	return req
}

// Expect is Call, and fails the test unless the response has the status and contains the text.
func (c Client) Expect(status int, text, request, body string, headers ...string) Response {
	c.T.Helper()
	resp := c.Call(request, body, headers...)
	if resp.Status != status || !strings.Contains(resp.Body, text) {
		c.T.Fatalf("%.200s %.200s: got %d %.500s, want %d with %q", request, body, resp.Status, resp.Body, status, text)
	}
	return resp
}

// Record is a record or a job in a response.
type Record struct {
	Receipt                    string
	Attempt, Partition, Offset int
	Key, Value                 *string
}

// Records returns the records or the jobs of a response.
func (r Response) Records() []Record {
	var body struct{ Records, Jobs []Record }
	_ = json.Unmarshal([]byte(r.Body), &body) // another body has none
	return append(body.Records, body.Jobs...)
}
