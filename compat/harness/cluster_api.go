package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// DevFile returns the path of one of a Felix cluster's development credentials, such as "token".
func (c *Cluster) DevFile(name string) string { return filepath.Join(c.DataDir(), "dev", name) }

// CallAPI sends in to the control API of the first Felix node, and decodes the response into out. Both may be nil.
func (c *Cluster) CallAPI(ctx context.Context, method, path string, in, out any) error {
	var payload bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&payload).Encode(in); err != nil {
			return err
		}
	}
	token, tokenErr := os.ReadFile(c.DevFile("api-token"))
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.Nodes[0].ListenerAddr("api")+path, &payload)
	if err := errors.Join(err, tokenErr); err != nil {
		return err
	}
	req.Close = true
	req.Header.Set("Authorization", "Bearer "+string(bytes.TrimSpace(token)))
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, body)
	} else if err == nil && out != nil {
		err = json.Unmarshal(body, out)
	}
	return errors.Join(err, resp.Body.Close())
}

// MoveAway moves the first shard of a Felix stream or cache to the first node that has no replica of it, and waits for
// up to a minute until the move has ended.
func (c *Cluster) MoveAway(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	a, err := c.assignment(ctx, name)
	i := slices.IndexFunc(c.Nodes, func(n *Node) bool { return !slices.Contains(a.Replicas, n.ID) })
	if err != nil || i < 0 {
		return errors.Join(err, fmt.Errorf("no destination for %s", name))
	}
	err = c.CallAPI(ctx, http.MethodPost, "/v1/shard-moves", apitypes.MoveRequest{
		TenantID: a.TenantID, Namespace: a.Namespace, Stream: name, Shard: new(int64(a.Shard)), Kind: &a.Kind,
		Destination: c.Nodes[i].ID,
	}, nil)
	for err == nil && (a.Leader != c.Nodes[i].ID || len(a.Target) > 0) {
		if err = Sleep(ctx, 50*time.Millisecond); err == nil {
			a, err = c.assignment(ctx, name)
		}
	}
	return err
}

func (c *Cluster) assignment(ctx context.Context, name string) (apitypes.Assignment, error) {
	var page struct{ Items []apitypes.Assignment }
	err := c.CallAPI(ctx, http.MethodGet, "/v1/shard-assignments", nil, &page)
	for _, a := range page.Items {
		if a.Stream == name {
			return a, nil
		}
	}
	return apitypes.Assignment{}, errors.Join(err, fmt.Errorf("%s has no shards", name))
}
