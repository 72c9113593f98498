package connect

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// RESTClient is a client for a Connect worker's REST API.
type RESTClient struct {
	URL string
}

// requestTimeout limits one REST request. A worker that forwards a request to the leader can otherwise take 90 s to
// fail with 409 or 500.
const requestTimeout = 20 * time.Second

// maxBodyBytes limits how much of a response body is read.
const maxBodyBytes = 1 << 20

// StatusError reports a non-2xx HTTP response.
type StatusError struct {
	Code int
	Body string
}

func (e *StatusError) Error() string { return fmt.Sprintf("HTTP status %d: %s", e.Code, e.Body) }

// call sends body as JSON and decodes the response into out. Either may be nil.
func (r RESTClient) call(ctx context.Context, method, path string, body, out any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var sent io.Reader
	if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			return err
		}
		sent = bytes.NewReader(b)
	}
	req, err := http.NewRequestWithContext(ctx, method, r.URL+path, sent)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, maxBodyBytes))
	if err != nil {
		return err
	}
	if res.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: %w", method, path, &StatusError{res.StatusCode, string(b)})
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(b, out)
}

func connectorPath(name string) string { return "/connectors/" + url.PathEscape(name) }

// Put creates a connector, or changes its configuration.
func (r RESTClient) Put(ctx context.Context, name string, config map[string]string) error {
	return r.call(ctx, http.MethodPut, connectorPath(name)+"/config", config, nil)
}

// Delete deletes a connector but keeps its committed offsets.
func (r RESTClient) Delete(ctx context.Context, name string) error {
	return r.call(ctx, http.MethodDelete, connectorPath(name), nil, nil)
}

// Pause suspends a connector's tasks, which stay assigned to their workers.
func (r RESTClient) Pause(ctx context.Context, name string) error {
	return r.call(ctx, http.MethodPut, connectorPath(name)+"/pause", nil, nil)
}

// Resume continues a paused or stopped connector.
func (r RESTClient) Resume(ctx context.Context, name string) error {
	return r.call(ctx, http.MethodPut, connectorPath(name)+"/resume", nil, nil)
}

// Stop shuts down a connector's tasks without deleting the connector.
func (r RESTClient) Stop(ctx context.Context, name string) error {
	return r.call(ctx, http.MethodPut, connectorPath(name)+"/stop", nil, nil)
}

// Restart restarts a connector with its tasks.
func (r RESTClient) Restart(ctx context.Context, name string) error {
	return r.call(ctx, http.MethodPost, connectorPath(name)+"/restart?includeTasks=true&onlyFailed=false", nil, nil)
}

// ResetOffsets deletes the committed offsets of a stopped connector.
func (r RESTClient) ResetOffsets(ctx context.Context, name string) error {
	return r.call(ctx, http.MethodDelete, connectorPath(name)+"/offsets", nil, nil)
}

// state is the status of one connector or task.
type state struct {
	State  string `json:"state"`
	Worker string `json:"worker_id"`
	Trace  string `json:"trace"`
}

// Status is the status of a connector and its tasks.
type Status struct {
	Connector state   `json:"connector"`
	Tasks     []state `json:"tasks"`
}

// Status returns a connector's status.
func (r RESTClient) Status(ctx context.Context, name string) (Status, error) {
	var s Status
	err := r.call(ctx, http.MethodGet, connectorPath(name)+"/status", nil, &s)
	return s, err
}

// Offsets returns a single-partition connector's committed position: a byte offset for a file source, a topic offset
// for a sink, or 0 if nothing is committed.
func (r RESTClient) Offsets(ctx context.Context, name string) (int64, error) {
	var resp struct {
		Offsets []struct {
			Offset struct {
				Position int64 `json:"position"`
				Kafka    int64 `json:"kafka_offset"`
			} `json:"offset"`
		} `json:"offsets"`
	}
	if err := r.call(ctx, http.MethodGet, connectorPath(name)+"/offsets", nil, &resp); err != nil {
		return 0, err
	}
	switch len(resp.Offsets) {
	case 0:
		return 0, nil
	case 1:
		return max(resp.Offsets[0].Offset.Position, resp.Offsets[0].Offset.Kafka), nil
	default:
		return 0, fmt.Errorf("%s has offsets of %d partitions, want 1", name, len(resp.Offsets))
	}
}
