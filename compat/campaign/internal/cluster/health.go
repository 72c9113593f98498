package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
)

// get returns the body of a successful response from a node's API or metrics listener.
func (d *deployment) get(ctx context.Context, addr, path string) ([]byte, error) {
	return d.request(ctx, http.MethodGet, addr, path, nil)
}

// getJSON decodes a response of n's API into v.
func (d *deployment) getJSON(ctx context.Context, n *node, path string, v any) error {
	body, err := d.get(ctx, n.ip+apiPort, path)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, v)
}

func (d *deployment) postJSON(ctx context.Context, n *node, path string, body any) error {
	payload, err := json.Marshal(body)
	if err == nil {
		_, err = d.request(ctx, http.MethodPost, n.ip+apiPort, path, payload)
	}
	return err
}

func (d *deployment) request(ctx context.Context, method, addr, path string, payload []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	scheme, httpClient, tokens := "http://", http.DefaultClient, client.TokenSource(client.TokenFile(d.credential("api-token")))
	if p := d.production; p != nil {
		tokens = p.apiToken
		if strings.HasSuffix(addr, apiPort) {
			scheme, httpClient = "https://", p.http
		}
	}
	token, tokenErr := tokens.Token(ctx)
	req, err := http.NewRequestWithContext(ctx, method, scheme+addr+path, bytes.NewReader(payload))
	if err := errors.Join(err, tokenErr); err != nil {
		return nil, err
	}
	req.Close = d.production == nil // a pooled connection may still be recovering from a partition
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Content-Type", "application/json")
	resp, err := httpClient.Do(req)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s: %s", req.URL, resp.Status, body)
	}
	return body, errors.Join(err, resp.Body.Close())
}

// checkShards returns an error that lists the shards for which bad is true in n's replication report.
func (d *deployment) checkShards(ctx context.Context, n *node, bad func(apitypes.Replication) bool) error {
	var page apitypes.ReplicationPage
	err := d.getJSON(ctx, n, "/v1/placement/replication?limit=1000", &page)
	for _, s := range page.Items {
		if bad(s) {
			err = errors.Join(err, fmt.Errorf("%s reports %+v", n.name, s))
		}
	}
	return err
}

func unhealthy(s apitypes.Replication) bool {
	return s.UnderReplicated || s.Offline != "" || len(s.Lagging)+len(s.Recovering)+len(s.Restoring)+len(s.Halted) > 0
}

// checkHealthy returns an error unless every node is ready and all replicas are in sync.
func (d *deployment) checkHealthy(ctx context.Context) error {
	if err := d.checkAlive(); err != nil {
		return permanentError{err}
	}
	for _, n := range d.nodes {
		for _, path := range []string{"/ready", "/health"} {
			if _, err := d.get(ctx, n.ip+metricsPort, path); err != nil {
				return err
			}
		}
		if err := d.checkShards(ctx, n, unhealthy); err != nil {
			return err
		}
	}
	return d.checkVoters(ctx)
}

// waitUntilHealthy waits as the guides tell an operator to. It requires the current felixctl.
func (d *deployment) waitUntilHealthy(ctx context.Context, via *node) error {
	_, err := d.felixctlOn(ctx, via, "cluster status --wait --timeout "+recoveryTimeout.String())
	return errors.Join(d.checkAlive(), err)
}

func (d *deployment) awaitReady(ctx context.Context, n *node) error {
	return await(ctx, n.name+" to be ready", func(ctx context.Context) error {
		if err := n.process.CheckAlive(); err != nil {
			return permanentError{err}
		}
		_, err := d.get(ctx, n.ip+metricsPort, "/ready")
		return err
	})
}

// checkVoters returns an error unless every controller votes in the metadata log. A wiped one must first copy the log.
func (d *deployment) checkVoters(ctx context.Context) error {
	body, err := d.get(ctx, d.nodes[0].ip+apiPort, "/v1/controllers")
	if err != nil {
		return err
	}
	var list apitypes.Controllers
	err = json.Unmarshal(body, &list)
	if len(slices.DeleteFunc(list.Items, func(c apitypes.Controller) bool { return !c.Voter })) < d.voters() {
		return errors.Join(err, fmt.Errorf("not all controllers vote: %s", body))
	}
	return err
}

// checkRedundant returns an error if observer reports that victim may hold the only complete copy of a shard.
func (d *deployment) checkRedundant(ctx context.Context, observer, victim *node) error {
	return d.checkShards(ctx, observer, func(s apitypes.Replication) bool {
		return s.Leader == victim.name && len(s.Withdrawn)+len(s.Recovering) > 0
	})
}

// checkOnline returns an error if observer reports an offline shard that the given number of faulty nodes cannot
// explain.
func (d *deployment) checkOnline(ctx context.Context, observer *node, faulty int) error {
	return d.checkShards(ctx, observer, func(s apitypes.Replication) bool {
		majorityUp := 2*faulty < s.Desired
		hasSuccessor := len(s.Withdrawn)+faulty < s.Desired
		return s.Offline != "" && majorityUp && hasSuccessor
	})
}

// checkAlive returns an error if a node has crashed.
func (d *deployment) checkAlive() (err error) {
	for _, n := range d.nodes {
		if n.process != nil {
			err = errors.Join(err, n.process.CheckAlive())
		}
	}
	return err
}

// saveEvidence prints the unhealthy shards and saves each node's metrics, goroutines and data directory.
func (d *deployment) saveEvidence(ctx context.Context) (err error) {
	for _, n := range d.nodes {
		if reason := d.checkShards(ctx, n, unhealthy); reason != nil {
			logf("%v", reason)
		}
		metrics, _ := d.get(ctx, n.ip+metricsPort, "/metrics") // the node may be down
		err = errors.Join(err, os.WriteFile(n.path(".metrics"), metrics, 0o600))
	}
	for _, n := range d.nodes {
		if n.process != nil {
			// The signals fail if the server has crashed.
			_ = errors.Join(n.signal(syscall.SIGQUIT), n.signal(syscall.SIGCONT), n.volume.endStall())
			_ = n.process.WaitReady(ctx, func() bool { return false }) // returns when it exits
		}
		err = errors.Join(err, os.CopyFS(n.path(".saved"), os.DirFS(n.dataDir())))
	}
	logf("the logs and data directories are in %s", d.dir)
	return err
}
