package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
)

// HTTPAPI holds the addresses of Felix's HTTP API. Each request goes to a random one, as through a load balancer.
type HTTPAPI []string

// HTTPError is a response with an error status. After any other error of a request, its outcome is unknown.
type HTTPError struct {
	Status        int
	Code, Message string
}

func (e *HTTPError) Error() string { return fmt.Sprintf("%d %s: %s", e.Status, e.Code, e.Message) }

var httpTransport = &http.Transport{MaxIdleConnsPerHost: 100}

// Do sends a request such as "GET /path", and returns the body and the ETag of the response. header may be nil.
func (api HTTPAPI) Do(ctx context.Context, request string, header http.Header, body []byte) (_ []byte, etag string, _ error) {
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(ctx, method, "http://"+api[rand.N(len(api))]+path, bytes.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	if header != nil {
		req.Header = header
	}
	resp, err := httpTransport.RoundTrip(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode >= http.StatusBadRequest {
		failure := &HTTPError{Status: resp.StatusCode}
		_ = json.Unmarshal(body, failure) // the status is enough
		return nil, "", failure
	}
	return body, resp.Header.Get("ETag"), err
}

// HTTPQueue is a worker's handle to a queue.
type HTTPQueue struct {
	API          HTTPAPI
	Topic, Queue string
}

// HTTPJob is a claimed job.
type HTTPJob struct {
	Receipt    string
	Attempt    int
	Partition  int32
	Offset     int64
	Key, Value string
	// BinaryValue replaces Value if that is not text.
	BinaryValue []byte `json:"value_base64"`
}

// Post sends a request such as "cancel" to the queue, and returns the body of the response.
func (q HTTPQueue) Post(ctx context.Context, action, body string) ([]byte, error) {
	response, _, err := q.API.Do(ctx, "POST /topics/"+q.Topic+"/queues/"+q.Queue+"/"+action, nil, []byte(body))
	return response, err
}

// Claim claims up to count jobs, and waits up to half a second for the first.
func (q HTTPQueue) Claim(ctx context.Context, count int) ([]HTTPJob, error) {
	var response struct{ Jobs []HTTPJob }
	body, err := q.Post(ctx, "claim", fmt.Sprintf(`{"count":%d,"wait_ms":500}`, count))
	if err == nil {
		err = json.Unmarshal(body, &response)
	}
	return response.Jobs, err
}

// Finish sends "ack", "nack", "extend" or "reject" for a job. A nack has no backoff.
func (q HTTPQueue) Finish(ctx context.Context, action string, j HTTPJob) error {
	body := `{"receipts":["` + j.Receipt + `"]`
	if action == "nack" {
		body += `,"delay_ms":1,"error":"failed"`
	}
	_, err := q.Post(ctx, action, body+"}")
	return err
}
